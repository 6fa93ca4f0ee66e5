"""Executes a dismissal or a confirmation, on the node whose runs it is about."""

import shlex
from dataclasses import replace

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import Series
from cronstable.model.output import strip_output
from cronstable.model.runs import MAX_LABEL
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.commands import CommandOutcome, DismissOccurrences, Done, Refused, Rerun
from cronstable_daemon.engine.retry.lookup import RetryLookup
from cronstable_daemon.features.audit.dismissing import Dismissing
from cronstable_daemon.features.cluster_view.output.remote_copies import WAKE_TIMEOUT
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.repairs.confirmer import SuccessConfirmer


class AskDismissal(Struct, frozen=True, tag="dismiss"):
    """A request to execute a command, for the caller with the label ``by``."""

    command: DismissOccurrences
    by: str


class DismissalAnswer(Struct, frozen=True, omit_defaults=True):
    """A refusal, or else the fields of ``Done``."""

    refused: Refused | None = None
    detail: str | None = None
    message: str | None = None
    dismissed: tuple[Series, ...] = ()
    blocked: tuple[str, ...] = ()
    reruns: tuple[Rerun, ...] = ()


@define(kw_only=True, eq=False, repr=False, slots=False)
class DismissCommands:
    """Passes a command on if it names another node that is up, because only that node has its alert."""

    _loaded: LoadedConfig
    _dismissing: Dismissing
    _confirmer: SuccessConfirmer
    _retries: RetryLookup
    _runs: ClusterRuns
    _messenger: Messenger
    _handlers: RequestHandlers

    def __attrs_post_init__(self) -> None:
        self._handlers.serve(AskDismissal, self._answer)

    async def do(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """Return once the rows are stored."""
        if command.node in (None, self._loaded.node):
            return await self._do_here(command, by)
        await self._runs.refresh()
        member = next((each for each in self._runs.list_members() if each.name == command.node), None)
        if member is None or member.status != "up":
            return await self._do_here(command, by)
        request = AskDismissal(command, by[:MAX_LABEL])
        try:
            answer = await self._messenger.ask(member.name, request, DismissalAnswer, WAKE_TIMEOUT)
        except OSError as error:
            url = f" (--url {member.address})" if member.address else ""
            return Refused(f"{member.name} has not confirmed it: {error}; send the command to it{url}", temporary=True)
        return answer.refused or Done(
            answer.detail,
            message=answer.message,
            dismissed=answer.dismissed,
            blocked=answer.blocked,
            reruns=answer.reruns,
        )

    async def _do_here(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        if command.succeeded:
            return await self._confirmer.do(command, by)
        outcome = await self._dismissing.do(command, by)
        if isinstance(outcome, Done) and command.incident and await self._has_waiting_retry(command):
            warning = f"the job's waiting retry still starts; `cronstable cancel {shlex.quote(command.job)}` drops it"
            return replace(outcome, message="; ".join(filter(None, (outcome.message, warning))))
        return outcome

    async def _has_waiting_retry(self, command: DismissOccurrences) -> bool:
        if (job := self._loaded.jobs.get(command.job)) is None:
            return False
        members = (each for each in self._runs.list_members() if command.node in (None, each.name))
        return any(job.name in each.retries for each in members) or bool(await self._retries.list_waiting(job))

    async def _answer(self, request: AskDismissal) -> DismissalAnswer:
        done = await self._do_here(request.command, request.by)
        if not isinstance(done, Done):
            return DismissalAnswer(done if isinstance(done, Refused) else Refused(f"{self._loaded.node} lacks the job"))
        detail = None if done.detail is None else str(done.detail)
        series = tuple(filter(None, map(_drop_output, done.dismissed)))
        return DismissalAnswer(None, detail, done.message, series, done.blocked, done.reruns)


def _drop_output(series: Series | None) -> Series | None:
    """The output of a run is large, and may have secrets."""
    if series is None:
        return None
    row = series.row and replace(strip_output(series.row), resources=None)
    return replace(series, row=row, blocked_by=_drop_output(series.blocked_by), left_out_with=None)
