"""The job's section, and the texts that the runner makes and reads."""

import subprocess

import pytest
from cronstable_ssh.protocol import Handle, format_command, format_request, parse_status
from cronstable_ssh.settings import check_job, parse

from cronstable.api import InvalidSettings, JobOptions, StartRefused

SECTION = {"hosts": ["db1"], "command": "true"}


@pytest.mark.parametrize("host", ["db-1.example.org", "a.b@db_1", "192.0.2.1", "2001:db8::1", "me@::1"])
def test_a_host_survives_in_its_handle(host):
    handle = Handle(*parse(SECTION | {"hosts": [host]}).hosts, "ab-0", "passed over a/b: denied (publickey)")
    assert Handle.parse(str(handle)) == handle


@pytest.mark.parametrize(
    "host", ["", "-v", "a@-v", "db1:22", "a b", "a,b", "a\n", "$(id)", "..", "a/b", "ssh://a", "%h"]
)
def test_a_host_cannot_be_an_option_a_path_or_code(host):
    with pytest.raises(InvalidSettings) as raised:
        parse(SECTION | {"hosts": ["db1", host]})
    assert [problem.path for problem in raised.value.problems] == [("hosts", 1)]
    assert Handle.parse(f"{host}/ab-0") is None


@pytest.mark.parametrize("keys", [{"hosts": ["a", "a"]}, *({"command": c} for c in (" ", [], [""], ["-l"], "a\0"))])
def test_other_mistakes_name_their_key(keys):
    with pytest.raises(InvalidSettings) as raised:
        parse(SECTION | keys)
    assert [problem.path[0] for problem in raised.value.problems] == [*keys]


@pytest.mark.parametrize("name", ["a.b", "1A", "A;id"])
def test_a_variable_needs_a_name_that_a_shell_can_set(name):
    assert len([*check_job(parse(SECTION), JobOptions(environment=(("OK", ""), (name, ""))))]) == 1
    with pytest.raises(StartRefused):
        format_command(["true"], {name: ""})


def test_a_damaged_result_is_no_success():
    assert parse_status("db1", "ended 0").end.interrupted


def test_a_request_that_is_cut_short_does_nothing(tmp_path):
    request = format_request("start", Handle("db1", "ab-0"), format_command(["true"], {}), "", "", 9, "no", "", "-", 1)
    for length in (*range(0, len(request) - 2, 499), *range(len(request) - 40, len(request) - 1)):
        end = subprocess.run("/bin/sh", input=request[:length], env={"HOME": str(tmp_path)}, capture_output=True)
        assert (end.stdout, [*tmp_path.iterdir()]) == (b"", [])
