"""The variables for which ``cronstable try`` refuses a job."""

from dataclasses import replace

import pytest

from cronstable_builtin.trial.surprises import list_losses, list_used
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
