"""The hooks of the ``docker`` runner. Every command imports this module, so it does not import the client."""

from collections.abc import Iterable

from cronstable.api import CliCommand, RunnerBackend, hookimpl
from cronstable_docker.schema import SCHEMA, VERBATIM
from cronstable_docker.settings import check_job, is_node_local, parse


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Register the job key ``docker``.

    It is not declared idempotent. The next leader would repeat an unconfirmed start, and may have another engine.
    """
    yield RunnerBackend(
        name="docker",
        factory="cronstable_docker.runner:DockerRunner",
        lifespan="cronstable_docker.shared:open_shared",
        schema=SCHEMA,
        parse=parse,
        describe=str,
        node_local=is_node_local,
        capture_stdout=True,
        secret_variables=True,
        verbatim=VERBATIM,
        check=check_job,
    )


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable import ofelia``."""
    yield CliCommand(
        name="import ofelia",
        help="Print the jobs of ofelia's INI file or Compose labels as YAML.",
        target="cronstable_docker.ofelia.command:ofelia_command",
    )
