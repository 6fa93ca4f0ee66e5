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


def test_each_skip_is_listed_once_and_counted(tmp_path, capsys):
    jobs = ", ".join(JOB.replace("name: a", f"name: a{i}") % "user: no-user, timezone: UTC" for i in range(3))
    (tmp_path / "c.yaml").write_text(f"jobs: [{jobs}]")
    assert run(["-v", "--offline", "-c", str(tmp_path)]) == 0
    out, err = capsys.readouterr()
    assert out == f"{tmp_path}: valid, 3 jobs, 1 check skipped\n"
    assert err.count("\n") == err.count("skipped the user `no-user` (and in 2 other places)") == 1


@pytest.mark.parametrize("options", [[], ["--job-set-id"], ["-v", "--job-set-id"]])
def test_nothing_but_validation_is_offline(tmp_path, capsys, options):
    with pytest.raises(SystemExit, match="2"):
        run(["--offline", "-c", str(tmp_path), *options])
    assert "only with --validate-config" in capsys.readouterr().err
