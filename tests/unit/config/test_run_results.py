"""The validation of ``failsWhen.outputContains`` and ``skipExitCodes``."""

import json

import pytest

from cronstable.model.definition import definitions
from cronstable.model.finding import Severity
from tests.daemons import get_plugins

HTTP = {"http": {"url": "https://example.org/"}}
CELERY = {"celery": {"task": "shop.export", "broker": "redis://queue", "resultBackend": "redis://queue"}}


def write(defaults=None, work=None, **keys):
    job = {"name": "a", "schedule": "@daily", **(work or {"command": "true"}), **keys}
    return json.dumps({"defaults": defaults or {}, "jobs": [job]})


def contains(*texts, **keys):
    return {"captureStdout": True, "failsWhen": {"outputContains": list(texts)}} | keys


@pytest.fixture
def load(load_files):
    return type(load_files)(load_files.directory, get_plugins())


@pytest.mark.parametrize(
    ("text", "path", "message"),
    [
        (write(**contains("ERROR", "")), ("failsWhen", "outputContains", 1), "a blank text"),
        (write(**contains(" ")), ("failsWhen", "outputContains", 0), "a blank text"),
        (write(**contains("${EMPTY}")), ("failsWhen", "outputContains", 0), "a blank text"),
        (write(**contains("ERROR\n")), ("failsWhen", "outputContains", 0), "has a line break"),
        (write(captureStdout=True, failsWhen={"outputContains": "ERROR"}), ("failsWhen", "outputContains"), "a list"),
        (write(skipExitCodes=[0]), ("skipExitCodes",), "0 always means a success"),
        (write(skipExitCodes=[256]), ("skipExitCodes", 0), "255"),
        (write(skipExitCodes=[3, 9], successExitCodes=[9]), ("skipExitCodes",), "9 is also in `successExitCodes`"),
        (write({"successExitCodes": [9]}, skipExitCodes=[9]), ("skipExitCodes",), "9 is also in `successExitCodes`"),
        (write(work=HTTP, skipExitCodes=[99]), ("skipExitCodes",), "needs exit codes, and `http` has none"),
        (write(work=CELERY, skipExitCodes=[99]), ("skipExitCodes",), "needs exit codes, and `celery` has none"),
    ],
)
def test_a_mistake_gets_one_error(load, text, path, message):
    (finding,) = load(text, environ={"EMPTY": ""}).findings
    assert (finding.severity, finding.path) == (Severity.ERROR, ("jobs", 0, *path))
    assert message in finding.message


@pytest.mark.parametrize(
    "work",
    [
        {"ssh": {"hosts": ["db1"], "command": "true"}},
        {"docker": {"image": "shop:1"}},
        {"kubernetesJob": {"image": "shop:1"}},
    ],
)
def test_a_runner_with_exit_codes_takes_both_keys(load, work):
    (job,) = load(write(work=work, skipExitCodes=[99], failsWhen={"outputContains": ["ERROR"]})).config.jobs
    assert (job.options.skip_exit_codes, job.options.fails_when.output_contains) == ({99}, ("ERROR",))
    assert job.options.capture_stdout


def test_skip_codes_in_defaults_do_not_change_a_job_without_exit_codes(load):
    loaded = load(write({"skipExitCodes": [1]}, HTTP))
    assert (loaded.findings, loaded.config.jobs[0].options.skip_exit_codes) == ((), frozenset())
    assert loaded.config.job_set_id == load(write(work=HTTP)).config.job_set_id


def test_validation_warns_if_stdout_is_not_read(load):
    keys = {"failsWhen": {"outputContains": ["ERROR"]}}
    (finding,) = load(write(**keys, captureStdout=False)).findings
    assert (finding.severity, finding.hint) == (Severity.ADVISORY, "remove `captureStdout: false`")
    assert finding.message == "`failsWhen.outputContains` has no effect on stdout, which the daemon does not read"
    assert load(write(**keys)).findings == ()


def test_a_jobs_texts_and_codes_add_to_those_of_defaults(load):
    (job,) = load(write(contains("ERROR", skipExitCodes=[3]), **contains("FATAL", skipExitCodes=[4]))).config.jobs
    ((_, definition),) = definitions([job])
    assert definition.keys["failsWhen"] == {"outputContains": ["ERROR", "FATAL"]}
    assert job.options.skip_exit_codes == {3, 4}


def test_empty_lists_keep_the_id_and_the_definition_of_a_job(load):
    plain, empty = (load(text).config for text in (write(captureStdout=True), write(**contains(skipExitCodes=[]))))
    assert plain.job_set_id == empty.job_set_id
    assert [each.keys for _, each in definitions(plain.jobs)] == [each.keys for _, each in definitions(empty.jobs)]


def list_advice(load, text, **files):
    return [
        each.message
        for each in load({"cronstable.yaml": text, **files}, path=".").findings
        if "outputContains" in each.message
    ]


@pytest.mark.parametrize(
    ("command", "place"),
    [
        ("dump >> /var/log/x 2>&1", "/var/log/x"),
        ("dump >/dev/null", "/dev/null"),
        ("dump 2>/dev/null", "/dev/null"),
        ("dump > result 2>&1", "result"),
        ("dump &>result", "result"),
        ("dump >& result", "result"),
        ('dump > "$LOG"', "$LOG"),
        ("cd /opt && nice dump >>a.txt && curl https://example.org/ping", "a.txt"),
        ("dump 2>&1 | /usr/bin/logger -t dump", "logger"),
        ("dump |& ts >> a.log", "a.log"),
        ("dump | tee a.log >/dev/null", "/dev/null"),
        ("(dump; send) > a.log 2>&1", "a.log"),
        ("{ dump\n} >a.log <<INPUT\nyes\nINPUT\n", "a.log"),
        ("for shop in a b; do dump $shop; done >a.log", "a.log"),
        ("exec >>a.log 2>&1\ndump", "a.log"),
        ("flock /run/a -c 'dump >a.log'", "a.log"),
        (["sh", "-c", "dump >a.log"], "a.log"),
        ("chronic dump", "chronic"),
        ("dump >a.log 2>&1 || cat a.log", "a.log"),
        ("curl https://example.org/cron >/dev/null", "/dev/null"),
        ("dump 2>&1", None),
        ("dump >&2", None),
        ("dump >/dev/stderr", None),
        ("dump 2>&1 | tee -a a.log", None),
        ("dump > catalog.sql", None),
        ("dump | gzip > shop.gz", None),
        ("dump < input '>a.log'  # >b.log", None),
        (["dump", ">a.log"], None),
        ("cd /opt 2>/dev/null; date >>a.log; dump; rm old 2>/dev/null", None),
        ("if command -v dump >/dev/null; then dump; fi", None),
        ("dump && curl https://example.org/ping >/dev/null", None),
        ("dump >a.log 2>&1; cat a.log", None),
        ("dump 9>lock", None),
        ("(" * 2000, None),
        ("dump |", None),
    ],
    ids=lambda value: str(value)[:50],
)
def test_a_command_that_sends_its_output_away_gets_an_advisory(load, command, place):
    advice = list_advice(load, write(contains("ERROR"), {"command": command}))
    assert [message.partition(" sends to ")[2] for message in advice] == ([place] if place else [])


def test_the_line_of_a_crontab_gets_that_advisory_only_with_texts(load):
    crontab = {"old.crontab": "0 5 * * * dump >>/var/log/dump 2>&1\n"}
    assert len(list_advice(load, json.dumps({"sharedDefaults": contains("ERROR")}), **crontab)) == 1
    assert list_advice(load, write(), **crontab) == []


PATTERNS = [
    *("ERROR|FATAL", "ERROR | FATAL", "(a|b|c)", "^ERROR", "failed$", "ERROR.*disk", r"\bERROR\b", r"code \d+"),
    *("(?i)error", "[Ee]rror", "ORA-[0-9]", "*ERROR*", "ORA-*", r"\[ERROR\]", "/error/i"),
]
PLAIN_TEXTS = ["[ERROR]", "| ERROR |", "|E|", "*** Error", "failed...", "Traceback (most", r"C:\data", "/var/x/", "[E]"]


@pytest.mark.parametrize("text", [*PATTERNS, *PLAIN_TEXTS])
def test_a_text_that_looks_like_a_pattern_gets_an_advisory(load, text):
    advice = list_advice(load, write(**contains("ok", text)))
    assert ["looks like a pattern" in message for message in advice] == ([True] if text in PATTERNS else [])
