"""``--validate-config --offline`` skips what only the server has, lists it, and checks the rest."""

import json

import pytest

from cronstable_daemon.cli.main import run

JOB = "{name: a, command: work, schedule: '@hourly', %s}"
POSTGRES = "{backend: postgres, postgres: {url: '${NO_URL}', password: {fromFile: /no/secret}}}"


def one(keys=""):
    return f"jobs: [{JOB % keys}]\n"


@pytest.fixture
def validate(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("TZ", "UTC")

    def validate(text, *options, name="c.yaml"):
        (tmp_path / name).write_text(text)
        code = run(["--validate-config", "--json", "-c", str(tmp_path / name), *options])
        return code, [(each["severity"], each["message"]) for each in json.loads(capsys.readouterr().out)]

    return validate


@pytest.mark.parametrize(
    ("text", "skipped"),
    [
        (one("user: no-user, group: no-group"), ["the user `no-user`", "the group `no-group`"]),
        (one("env_file: /no/app.env"), ["the env_file /no/app.env"]),
        (one("environment: [{key: A, fromFile: /no/secret}]"), ["the secret file /no/secret"]),
        (one("timezone: '${NO_ZONE}'"), ["the variable NO_ZONE"]),
        (one("user: '${NO_USER}'"), ["the variable NO_USER"]),
        (one("memoryLimit: '${NO_SIZE}', except: ['${NO_DAYS}']"), ["the variable NO_SIZE", "the variable NO_DAYS"]),
        ("defaults: {timezone: '${NO_ZONE}'}\n" + one(), ["the variable NO_ZONE"]),
        ("include: ['${NO_DIR}/more.yaml']\n" + one(), ["the variable NO_DIR"]),
        (one("monitor: {url: {fromFile: /no/secret}}"), ["the secret file /no/secret"]),
        (one("alert: {report: {webhook: {url: {fromFile: /no/secret}}}}"), ["the secret file /no/secret"]),
        (one("alert: {report: {webhook: {url: {value: '${NO_URL}'}}}}"), ["the variable NO_URL"]),
        (one("alert: {report: {mail: {from: a@example.org, to: '${NO_TO}'}}}"), ["the variable NO_TO"]),
        ("jobs: [{name: a, schedule: '@hourly', http: {url: '${NO_URL}'}}]", ["the variable NO_URL"]),
        (
            "jobs: [{name: a, command: x, schedule: {every: '${NO_STEP}'}}, {name: b, command: x, after: a}]",
            ["the variable NO_STEP"],
        ),
        ("web: {listen: ['http://h:1'], authToken: {fromEnvVar: NO_TOKEN}}", ["the variable NO_TOKEN"]),
        (
            "web: {listen: ['http://h:1'], authTokens: [{fromFile: /no/secret, scopes: [view]}]}",
            ["the secret file /no/secret"],
        ),
        (
            "web: {listen: ['${NO_LISTEN}'], tls: {cert: c, key: k}}",
            ["the other keys of `web`", "the variable NO_LISTEN"],
        ),
        (
            f"state: {POSTGRES}\n" + one("concurrencyPolicy: Forbid, concurrencyScope: cluster"),
            ["the other keys of `state.postgres`", "the variable NO_URL", "the secret file /no/secret"],
        ),
        ("cluster: {backend: '${NO_BACKEND}'}", ["the other keys of `cluster`", "the variable NO_BACKEND"]),
    ],
)
def test_what_the_server_has_is_skipped_and_listed(validate, text, skipped):
    assert validate(text)[0] == 1
    assert validate(text, "--offline") == (0, [("note", f"skipped {subject}") for subject in skipped])


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (one("user: no-user, timezone: Mars/Base"), "unknown timezone"),
        (one("user: '${NO_USER}', comand: x"), "unknown key"),
        (one("saveLimit: '${NO_NUMBER:-many}'"), "number"),
        ("include: [missing.yaml]", "does not exist"),
        ("web: {listen: [nowhere], authToken: {fromFile: /no/secret}}", "no known scheme"),
        (one("alert: {report: {webhook: {url: {fromEnvVar: NO_URL}, body: '{{ x'}}}"), "template"),
        ("jobs: [{name: a, command: x, schedule: '${NO_TIME}'}, {name: b, command: x, after: c}]", "`c`"),
    ],
)
def test_other_mistakes_still_fail(validate, text, error):
    code, findings = validate(text, "--offline")
    assert (code, [error in message for severity, message in findings if severity == "error"]) == (1, [True])


def test_the_host_is_not_compared_with_a_crontab(validate, monkeypatch):
    monkeypatch.setenv("TZ", "JST-9")
    text = "HOME=/no/home\n0 2 * * * nobody --all\n"
    assert validate(text, name="crontab")[0] == 1
    code, findings = validate(text, "--offline", name="crontab")
    assert (code, [severity for severity, _ in findings]) == (0, ["note"] * 3)
    assert validate("0 2 * * * root work\n", "--offline", name="crontab")[0] == 1


def test_one_line_sums_up_the_skips(tmp_path, capsys):
    keys = "user: no-user, timezone: UTC, environment: {A: '${NO_A}', B: {fromEnvVar: NO_B}}"
    jobs = ", ".join(JOB.replace("name: a", f"name: a{i}") % keys for i in range(3))
    (tmp_path / "c.yaml").write_text(f"jobs: [{jobs}]")
    assert run(["-v", "--offline", "-c", str(tmp_path)]) == 0
    skipped = "3 checks skipped: the variables NO_A, NO_B; the user `no-user`"
    assert capsys.readouterr() == (f"{tmp_path}: valid, 3 jobs, {skipped}\n", "")


NODES = "notify: {minNodes: 2, report: {shell: {command: tell}}}\nstate: {path: /mnt/state}\n"
RETRY = "onFailure: {retry: {maximumRetries: 1, initialDelay: 600, maximumDelay: '${NO}'}}"


@pytest.mark.parametrize(
    "text",
    [
        NODES + "cluster: {backend: postgres, postgres: {url: '${NO}'}}",
        NODES + "cluster: {backend: '${NO}'}",
        "cluster: {backend: postgres, postgres: {url: '${NO}'}}\n" + one("onMissed: run-once"),
        one("executionTimeout: '${NO}', sla: {maxRuntimeSeconds: 90000}, onLate: {}"),
        "defaults: {sla: {maxRuntimeSeconds: 90000}, onLate: {}}\n" + one("executionTimeout: '${NO}'"),
        "sharedDefaults: {captureStdout: '${NO}'}\n" + one("outputAsMessage: true"),
        one(RETRY),
        one("environment: {TZ: '${NO}'}"),
        one("timezone: '${NO}', environment: {CRON_TZ: Asia/Tokyo}"),
        "jobs: [{name: a, command: x, schedule: '${NO}', atEachStart: true}]",
    ],
)
def test_no_advisory_rests_on_a_skipped_value(validate, text):
    code, findings = validate(text, "--offline")
    assert (code, [message for _, message in findings if not message.startswith("skipped ")]) == (0, [])


@pytest.mark.parametrize("keys", ["enabled: '${NO}'", "executionTimeout: '${NO}'", "user: '${NO}'", RETRY])
def test_the_advisories_of_other_keys_stay(validate, keys):
    _, findings = validate(one(f"{keys}, atEachStart: true"), "--offline")
    assert ("advisory", "`atEachStart` has no effect without `@reboot`") in findings


@pytest.mark.parametrize("options", [[], ["--job-set-id"], ["-v", "--job-set-id"]])
def test_nothing_but_validation_is_offline(tmp_path, capsys, options):
    with pytest.raises(SystemExit, match="2"):
        run(["--offline", "-c", str(tmp_path), *options])
    assert "only with --validate-config" in capsys.readouterr().err
