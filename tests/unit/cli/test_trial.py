"""The variables for which ``cronstable try`` refuses a job."""

from dataclasses import replace

import pytest
from cronstable_systemd.env_files import parse_env_file

from cronstable.config.shell_variables import list_unset, list_used
from cronstable_daemon.cli.trial.programs import compare_programs
from cronstable_daemon.cli.trial.service import list_service_files, read_service_variables
from cronstable_daemon.cli.trial.surprises import list_losses
from tests.daemons import make_job


@pytest.mark.parametrize(
    ("command", "is_used", "is_lost"),
    [
        ('rm "${A:-/tmp}"/*', True, False),
        ("echo \"it's $A, isn't it\"", True, False),
        ("echo $((A + 1))", True, False),
        ("sh -c 'rm $A'", True, False),
        (("/bin/bash", "-c", "rm $A"), True, False),
        ("A=$A/old; rm $A", True, False),
        ('[ -z "$A" ] && A=1; rm $A', True, False),
        ("A=1 rm $A", True, True),
        ("cd / && B=2 A=1 psql", False, True),
        ("export A=$(date -u); rm $A", False, True),
        ("for A in 1 2; do rm $A; done", False, True),
        ("work.sh '$A' \\$A \"\\$A\" $AB A=1 # $A", False, False),
        (("echo", "$A"), False, False),
    ],
)
def test_a_command_reads_or_replaces_a_variable(command, is_used, is_lost):
    job = replace(make_job(), command=command)
    assert (any(list_used(job, {"A"})), any(list_losses(job, {"A": "mine"}, {}))) == (is_used, is_lost)


@pytest.mark.parametrize(
    ("section", "is_lost"),
    [
        ({"command": "rm $A"}, True),
        ({"body": "{{ environment.A }}"}, True),
        ({"env": {"A": "production"}}, True),
        ({"env": {"A": "mine"}}, False),
        ({"command": "rm $AB", "key": {"fromEnvVar": "A"}}, False),
    ],
)
def test_a_runner_would_not_get_a_passed_variable(section, is_lost):
    job = make_job()
    job = replace(job, runner="far", options=replace(job.options, raw={"far": section}))
    assert any(list_losses(job, {"A": "mine"}, {})) == is_lost


@pytest.mark.parametrize(
    ("command", "unset"),
    [
        ("rm $A/cache ${B%/} $KNOWN", ["A", "B"]),
        ("A=$A/old; rm $A", ["A"]),
        ("rm ${A:-$B} ${C:+x} ${D:=x} $D", ["B"]),
        ("sleep $((RANDOM % 60 + $(date +%s))); echo $1 $CRONSTABLE_SCHEDULED_DATE", []),
        ("if true; then A=1; fi; while read -r B C; do echo $A $C; done | awk '{print $NF}'", []),
        ("find . -name $A; . /etc/shop; rm $B", ["A"]),
    ],
)
def test_a_command_reads_variables_that_nobody_sets(command, unset):
    assert list_unset(replace(make_job(), command=command), {"KNOWN"}, with_defaults=False) == unset


def test_only_the_services_configuration_gets_its_variables():
    paths = ["/etc/cronstable.d/", "/etc/cronstable.d/a.yaml", "/etc/cronstable.d.new", "cronstable.d"]
    assert [bool(list_service_files(path)) for path in paths] == [True, True, False, False]


def test_the_services_variables_are_those_that_the_systemd_importer_reads(tmp_path):
    text = 'A = a "b" # c \r\n#B=1\n;C=1\nexport D=1\nE="\\$\\n\\"\nF=1" x\nG=\'\\$\'\nH=a\\\nb\\ \nI=\n'
    (tmp_path / "first").write_text("A=loses\n")
    (tmp_path / "last").write_text(text)
    files = [str(tmp_path / name) for name in ("first", "missing", "last")]
    assert read_service_variables(files) == (parse_env_file(text).variables, True)


@pytest.mark.parametrize("command", ["cd / && nice python a.py | app", ("sh", "-c", "python a.py; app; missing")])
def test_the_callers_path_finds_other_programs(tmp_path, command):
    for folder in (system := tmp_path / "system", venv := tmp_path / "venv"):
        folder.mkdir()
    for program in (system / "python", system / "nice", venv / "app"):
        program.touch(0o755)
    (venv / "python").symlink_to(system / "python")
    job = replace(make_job(), command=command)
    assert list(compare_programs(job, callers_path=f"{venv}:{system}", jobs_path=str(system))) == [
        f"python is {system}/python for the job, and {venv}/python for you",
        f"app is only on your PATH ({venv}/app)",
    ]
