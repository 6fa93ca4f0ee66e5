"""Empty addresses, check-in templates, statsd prefixes and the keys of alerts and heartbeats."""

import pytest

from cronstable.config import format_findings

JOB = "jobs:\n  - name: a\n    command: echo\n    schedule: '@daily'\n    "
MAIL = JOB + "onFailure: {report: {mail: {from: a, %s}}}"
MONITOR = JOB + "monitor: {url: {value: 'https://h/p'}, %s}"


@pytest.fixture
def validate(load_files):
    def run(text):
        result = load_files({"cronstable.yaml": text, "empty": "\n"}, environ={"EMPTY": "", "ODD": "a:1|c"})
        return result.config is not None, format_findings(result.findings)

    return run


@pytest.mark.parametrize(
    "place",
    [
        JOB + "onFailure: {report: {sentry: {dsn: %s}}}",
        JOB + "alert: {report: {sentry: {dsn: %s}}}",
        JOB + "monitor: {url: %s}",
        "notify: {report: {sentry: {dsn: %s}}}",
        "heartbeat: {url: %s}",
    ],
)
def test_an_empty_address_switches_its_section_off(validate, place):
    assert validate(place % "{value: }") == (True, "")
    for source in ("{value: ''}", "{fromEnvVar: EMPTY}", "{fromEnvVar: UNSET}", "{fromFile: empty}"):
        valid, findings = validate(place % source)
        assert valid
        assert "` is off: " in findings
    assert not validate(place % "{fromFile: absent}")[0]


@pytest.mark.parametrize(
    ("text", "valid", "says"),
    [
        (MAIL % "to: b, password: {value: }", True, ""),
        (MAIL % "to: b, username: u, password: {fromEnvVar: EMPTY}", True, "without a login"),
        (MAIL % "to: '', password: {fromEnvVar: UNSET}", True, ""),
        (MAIL % "to: b, username: u, password: {fromEnvVar: UNSET}", False, "UNSET"),
        (JOB + "statsd: {host: h, port: 1, prefix: cron.a-b}", True, ""),
        (JOB + "statsd: {host: h, port: 1, prefix: '${ODD}'}", True, "prefix: a_1_c"),
        (JOB + "statsd: {host: h, port: 1, prefix: 'my job.'}", True, "prefix: my_job`"),
        (MONITOR % "start: 'false', success: /complete, fail: '?s={{ exit_status }}'", True, ""),
        (MONITOR % "start: flase", False, "neither a switch nor an address"),
        (MONITOR % "fail: '/{{ exit'", False, "the template is not valid"),
        (MONITOR % "fail: '/{{ exit }}'", False, "unknown variable `exit`"),
        (JOB + "monitor: {fail: /fail}", False, "`url` is missing"),
        (JOB + "monitor: {fail: 'https://h/fail'}", True, ""),
        (JOB + "alert: {repeatAfter: -1}", False, "repeatAfter"),
        (JOB + "alert: {repeatAfter: 60}", True, "alerts are only logged"),
        (JOB + "alert: {report: {shell: {command: x}}}\ncluster: {backend: shelf, shelf: {place: x}}", True, "repeats"),
        ("heartbeat: {url: {value: example.org}}", False, "is not a URL"),
        ("heartbeat: {url: {value: 'https://h'}, interval: 0}", False, "interval"),
    ],
)
def test_findings(validate, text, valid, says):
    accepted, findings = validate(text)
    assert accepted == valid, findings
    assert says in findings if says else findings == ""
