"""A variable of ``environment`` that comes ``fromFile`` reaches the command or the runner, and nothing else."""

from functools import partial

import pytest

from cronstable.api import StartRefused
from cronstable.config import format_findings, load
from cronstable.model.definition import definitions
from tests.daemons import REPORT, Fleet, get_plugins, virtual
from tests.scenarios import runners

JOB = "jobs: [{name: a, command: work, schedule: '@hourly', %s}]"


@virtual
async def test_each_run_reads_the_file_and_its_output_is_masked(tmp_path):
    secret = tmp_path / "login"
    secret.write_bytes(b"\xef\xbb\xbfsesame-one\r\n")
    job = {"name": "job", "command": "true", "schedule": "* * * * *", "archiveOutput": True, "onFailure": REPORT}
    fleet = Fleet(job | {"environment": [{"key": "LOGIN", "fromFile": str(secret)}]}, state="local")
    fleet.script = lambda process: setattr(process, "stderr", f"using {process.env['LOGIN']}\n".encode())
    async with fleet.running():
        node = await fleet.start()
        for second, text in ((1, "sesame-two"), (61, " \n"), (121, "a\0b")):
            await fleet.wait_until(second)
            secret.write_text(text)
        await fleet.wait_until(181)
        secret.unlink()
        await fleet.wait_until(241)
        assert [start.env["LOGIN"] for start in fleet.starts] == ["sesame-one", "sesame-two"]
        rows = node.get_rows()
        assert [row.stderr for row in rows[:2]] == ["using [redacted]\n"] * 2
        for row, cause in zip(rows[2:], ("is empty", "contains a NUL", "cannot be read"), strict=True):
            assert f"of the variable LOGIN {cause}" in row.fail_reason
        seen = [fleet.get_contents().streams, fleet.messages, node.logged(""), node.console, node.snapshot().jobs]
        assert "sesame" not in repr(seen)


@virtual
async def test_a_file_that_is_deleted_before_the_first_run_is_still_masked(tmp_path):
    (secret := tmp_path / "url").write_text("https://example.org/sesame\n")
    report = {"report": {"webhook": {"url": {"fromFile": str(secret)}}}}
    fleet = Fleet({"name": "job", "command": "true", "schedule": "* * * * *", "onPermanentFailure": report})
    fleet.script = lambda process: setattr(process, "stderr", b"using https://example.org/sesame\n")
    async with fleet.running():
        node = await fleet.start()
        secret.unlink()
        await fleet.wait_until(5)
        assert [row.stderr for row in node.get_rows()] == ["using [redacted]\n"]


@pytest.fixture
def read(tmp_path):
    def read(text, secret="sesame"):
        (tmp_path / "login").write_text(secret)
        (tmp_path / "c.yaml").write_text(text)
        return load(str(tmp_path / "c.yaml"), plugins=get_plugins(), environ={"TZ": "UTC"}, hostname="h", now=0)

    return read


@pytest.mark.parametrize("source", ["fromFile: login", "value: sesame-sesame-sesame"])
def test_a_token_with_a_label_is_among_the_secrets_that_are_masked(read, tmp_path, source):
    web = f"web: {{listen: ['http://127.0.0.1:1'], authTokens: [{{label: ops, scopes: [control], {source}}}]}}\n"
    expected = {"fromFile": str(tmp_path / "login")} if "File" in source else {"value": "sesame-sesame-sesame"}
    assert read(web + JOB % "").config.secret_sources == [expected]


def test_the_job_set_id_and_the_definition_have_no_value(read, tmp_path):
    text = JOB % "environment: [{key: A, fromFile: login}]"
    configs = [read(text).config, read(text, "other").config, read(JOB % "environment: [{key: A, value: x}]").config]
    assert len({config.job_set_id for config in configs}) == 1
    assert read(JOB % "").config.job_set_id != configs[0].job_set_id
    ((_, definition),) = definitions(configs[0].jobs)
    assert (definition.keys["environment"], definition.hidden) == ({"A": {"fromFile": str(tmp_path / "login")}}, {})


@pytest.mark.parametrize(("inherited", "own"), [("value: x", "fromFile: login"), ("fromFile: absent", "value: x")])
def test_a_job_replaces_the_entry_of_its_defaults(read, inherited, own):
    result = read(f"defaults: {{environment: [{{key: A, {inherited}}}]}}\n" + JOB % f"environment: [{{key: A, {own}}}]")
    options = result.config.jobs[0].options
    assert (bool(options.environment), bool(options.secret_files)) == ("value" in own, "fromFile" in own)


@pytest.mark.parametrize(
    ("keys", "secret", "words"),
    [
        ("", "x", "`value` is missing"),
        ("value: x, fromFile: login", "x", "has both"),
        ("fromFile: ''", "x", "`fromFile` is empty"),
        ("fromFile: absent", "x", "cannot be read"),
        ("fromFile: login", "\n", "is empty"),
        ("fromFile: login", "sesame\0", "NUL"),
    ],
)
def test_a_wrong_entry_is_reported_at_its_place(read, keys, secret, words):
    defaults = "defaults: {environment: [{key: X, value: x}, {key: Y, value: y}]}\n"
    (finding,) = read(defaults + JOB % f"environment: [{{key: A, {keys}}}]", secret).findings
    assert (finding.severity, finding.line, finding.path[:4]) == ("error", 2, ("jobs", 0, "environment", 0))
    assert words in finding.message
    assert "sesame" not in format_findings([finding])


def test_only_the_nodes_that_run_a_job_need_its_file(read):
    keys = "environment: [{key: A, fromFile: absent}], clusterPolicy: EveryNode, onNodes: [%s]"
    assert [read(JOB % (keys % node)).config is None for node in ("h", "other")] == [True, False]


@pytest.mark.parametrize(
    ("runner", "remedy"),
    [
        ("http: {url: 'https://h'}", "in `http.secrets`"),
        ("kubernetesJob: {image: a}", "where `kubernetesJob` does the work"),
        ("docker: {image: a}", None),
    ],
)
def test_an_entry_that_a_runner_does_not_get_is_named(read, runner, remedy):
    def write(name, keys=""):
        return f"  - {{name: {name}, schedule: '@hourly', {runner}, {keys}}}\n"

    entries = "environment: [{key: A, fromFile: login}]"
    own = read("jobs:\n" + write("a", entries)).findings
    inherited = read(f"defaults: {{{entries}}}\njobs:\n{write('a')}{write('b')}").findings
    assert [(each.severity, remedy in each.hint) for each in own] == [("error", True)] * bool(remedy)
    assert [(each.severity, each.path) for each in inherited] == [("advisory", ("defaults", "environment", 0))] * bool(
        remedy
    )


class Echo(runners.Runner):
    """Prints the variable of its start, and quotes it in a refusal."""

    async def start(self, request):
        login = request.variables.get("LOGIN")
        self.engine.logins.append(login)
        if login == "sesame-wrong":
            raise StartRefused(f"bad login {login}")
        self.engine.on_start()
        return await super().start(request)

    async def follow(self, handle, write):
        await write("stdout", f"using {self.engine.logins[-1]}\n".encode())
        return await super().follow(handle, write)


def make_site(secret, on_start, **keys):
    secret.write_text("sesame-one\n")
    environment = [{"key": "LOGIN", "fromFile": str(secret)}]
    job = runners.make_job("job", captureStdout=True, archiveOutput=True, environment=environment)
    fleet = Fleet(job | {"schedule": "* * * * *"}, **keys)
    engine = runners.Engine(fleet)
    engine.logins, engine.on_start = [], on_start
    engine.declare(parse=lambda keys: partial(Echo, engine, keys), secret_variables=True)
    return fleet, engine


@virtual
async def test_a_runner_gets_the_file_at_each_start_and_shows_it_nowhere(tmp_path):
    secret = tmp_path / "login"
    fleet, engine = make_site(secret, lambda: secret.write_text("sesame-wrong"), state="local")
    async with fleet.running():
        node = await fleet.start()
        await fleet.wait_until(61)
        secret.unlink()
        await fleet.wait_until(121)
        assert engine.logins == ["sesame-one", "sesame-wrong"]
        first, second, third = node.get_rows()
        assert first.stdout.startswith("using [redacted]\n")
        assert second.fail_reason == "launch failed: bad login [redacted]"
        assert "of the variable LOGIN cannot be read" in third.fail_reason
        assert "sesame" not in repr([fleet.get_contents().streams, fleet.messages, node.logged(""), node.console])


@virtual
async def test_the_next_leader_follows_the_run_without_the_file(tmp_path):
    secret = tmp_path / "login"
    fleet, engine = make_site(secret, secret.unlink, state="shared", election="claims")
    async with fleet.running():
        first = await fleet.start("a")
        second = await fleet.start("b")
        await fleet.wait_until(5)
        await first.stop()
        await fleet.wait_until(50)
        assert (engine.logins, [row.exit_code for row in second.get_rows()]) == (["sesame-one"], [0])
        assert "sesame" not in repr([fleet.get_contents().streams, fleet.messages])
