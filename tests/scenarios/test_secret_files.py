"""A variable of ``environment`` that comes ``fromFile`` reaches the command, and nothing else."""

import pytest

from cronstable.config import format_findings, load
from cronstable.model.definition import definitions
from tests.daemons import REPORT, Fleet, get_plugins, virtual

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


@pytest.fixture
def read(tmp_path):
    def read(text, secret="sesame"):
        (tmp_path / "login").write_text(secret)
        (tmp_path / "c.yaml").write_text(text)
        return load(str(tmp_path / "c.yaml"), plugins=get_plugins(), environ={"TZ": "UTC"}, hostname="h", now=0)

    return read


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


def test_a_runner_gets_no_secret_file(read):
    job = "jobs: [{name: a, schedule: '@hourly', http: {url: 'https://h'}, %s}]"
    entries = "environment: [{key: A, fromFile: login}]"
    assert "needs a local process" in format_findings(read(job % entries).findings)
    assert read(f"defaults: {{{entries}}}\n" + job % "").config.jobs[0].options.environment == ()
