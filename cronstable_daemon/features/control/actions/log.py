"""Records this node's commands and reloads in the state store, and reads the records that it can reach there."""

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Protocol, runtime_checkable

from attrs import define
from msgspec import to_builtins

from cronstable.config import Config
from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.plugin.contract.commands import Action, Actor, Command, CommandOutcome, PauseJobs, RerunJobs, ResumeJobs
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.engine.state.write_queue import Write
from cronstable_daemon.features.control.actions import records, wording
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.model.log_fields import ATTRIBUTE


@define(kw_only=True, eq=False, repr=False, slots=False)
class ActionLog(RunObserver):
    """Queues its writes, so that an outage of the store blocks no command. Memory has what the store lacks."""

    _loaded: LoadedConfig
    _state: StateClient
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._unstored: dict[str, deque[tuple[Action, Write | None]]] = {}  # by stream
        self._jobs, self._tokens = self._loaded.jobs, _find_tokens(self._loaded.config)

    async def record(
        self, command: Command, by: Actor, execute: Callable[[], Awaitable[CommandOutcome]]
    ) -> CommandOutcome:
        """Execute a command and record it. A cancelled one is recorded too, because it may have taken effect."""
        action, outcome = wording.add_command(self._make_blank(by), command), None
        try:
            outcome = await execute()
        finally:
            action = wording.add_outcome(action, command, outcome)
            is_group = isinstance(command, RerunJobs | PauseJobs | ResumeJobs)
            line = wording.format_log_line(action, is_group=is_group)
            self._log.info("%s", line, extra={ATTRIBUTE: wording.list_log_fields(action, command, outcome)})
            # The children of a paused job are not paused themselves.
            affected = [] if action.kind == "pause" else wording.list_affected(outcome)
            named = wording.list_changed(action, outcome)
            self._store(replace(action, jobs=tuple(dict.fromkeys((*named, *affected)))))
        return outcome

    def record_reload(self) -> None:
        """Record the jobs and the tokens that differ from those of the last call."""
        jobs, tokens = self._loaded.jobs, _find_tokens(self._loaded.config)
        changes = {} if jobs is self._jobs else records.list_job_changes(self._jobs, jobs)
        by = Actor("", "reload")
        for detail, names in changes.items():
            if names:
                self._store(replace(self._make_blank(by), kind="reload", jobs=tuple(names), detail=detail))
        all_labels = {*tokens, *self._tokens}
        labels = sorted(label for label in all_labels if tokens.get(label) != self._tokens.get(label))
        if labels:
            self._store(replace(self._make_blank(by), kind="reload", tokens=tuple(labels), detail="changed"))
        self._jobs, self._tokens = jobs, tokens

    def on_rolled_back(self, after: EpochSeconds, until: EpochSeconds) -> None:
        if self._state.shared:
            period = to_builtins(records.ForgottenPeriod(after, until))
            self._state.write(WriteKind.ACTION, records.ROLLBACKS, period, keep=records.KEPT)

    def _make_blank(self, by: Actor) -> Action:
        return Action(self._ids.token(8), self._clock.now().wall, self._loaded.node, "", by)

    def _store(self, action: Action) -> None:
        stream = records.choose_stream(action)
        unstored = self._unstored.setdefault(stream, deque(maxlen=records.KEPT))
        while unstored and (write := unstored[0][1]) is not None and write.is_stored:
            unstored.popleft()
        for part in records.fit(action):
            unstored.append((part, self._state.write(WriteKind.ACTION, stream, to_builtins(part), keep=records.KEPT)))

    async def read(
        self, is_wanted: Callable[[Action], bool], limit: int, depth: int
    ) -> tuple[list[Action], str | None]:
        """Return the newest wanted actions among the last ``depth`` of each stream, and why some may be missing."""
        unstored = (action for pairs in self._unstored.values() for action, _ in pairs)
        found = list(filter(is_wanted, unstored))
        streams = await self._state.streams(f"{records.PREFIX}/")
        is_whole = streams is not None
        for stream in streams or ():
            if stream == records.ROLLBACKS:
                continue
            rows = await self._state.read(stream, limit=min(depth, records.KEPT))
            if rows is None:
                is_whole = False
            actions = filter(None, (decode_as(Action, row) for row in rows or ()))
            found = records.take_newest([*found, *filter(is_wanted, actions)], limit)
        problem = None
        if self._state.configured and not is_whole:
            problem = self._describe_outage()
        elif not self._state.is_lasting:
            problem = f"{self._loaded.node} has no state store on disk, so it has only the actions since its start"
        return records.take_newest(found, limit), problem

    async def explain_forgotten(self, since: float, before: float) -> list[str]:
        """Return why a restore may have removed some of the actions from ``since`` to ``before``."""
        if (rows := await self._state.read(records.ROLLBACKS, limit=records.KEPT)) is None:
            return [self._describe_outage()]
        periods = filter(None, (decode_as(records.ForgottenPeriod, row) for row in rows))
        return [each.describe() for each in periods if since <= each.until and each.after < before]

    def _describe_outage(self) -> str:
        return f"the state store of {self._loaded.node} does not answer"


class _Token(Protocol):
    label: str


@runtime_checkable
class _HasTokens(Protocol):
    """The settings of ``web``. That is a plugin, so a feature does not import it."""

    tokens: Sequence[_Token]


def _find_tokens(config: Config) -> Mapping[str, _Token]:
    web = config.settings.get("web")
    return {token.label: token for token in web.tokens} if isinstance(web, _HasTokens) else {}
