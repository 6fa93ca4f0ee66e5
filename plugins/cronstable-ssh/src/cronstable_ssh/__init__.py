"""The hooks of the ``ssh`` runner. Every command imports this module, so it does not import the runner."""

from collections.abc import Iterable

from cronstable.api import RuleProvider, RunnerBackend, hookimpl
from cronstable_ssh.settings import SCHEMA, check_job, describe, parse


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Register the job key ``ssh``. A start is never repeated, because a second one could choose another host."""
    yield RunnerBackend(
        name="ssh",
        factory="cronstable_ssh.runner:SshRunner",
        lifespan="cronstable_ssh.logins:open_logins",
        schema=SCHEMA,
        parse=parse,
        describe=describe,
        interrupted_if_unknown=True,
        enforces_timeout=True,
        capture_stdout=True,
        secret_variables=True,
        verbatim=frozenset({"command"}),
        check=check_job,
    )


@hookimpl
def cronstable_admission_rules() -> Iterable[RuleProvider]:
    """Register the check of parents and children. It never delays a run."""
    yield RuleProvider(name="ssh-chains", factory="cronstable_ssh.chains:ChainCheck", keys=frozenset({"jobs[].ssh"}))
