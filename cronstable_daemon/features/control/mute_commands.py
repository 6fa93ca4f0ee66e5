"""Mutes and unmutes jobs for the whole cluster, and reports which nodes may still send their messages."""

from dataclasses import replace

from cronstable.model.printable import format_names
from cronstable.plugin.contract.commands import Done
from cronstable_daemon.engine.gate.rules.pauses import PauseChange
from cronstable_daemon.features.control.pause_commands import (
    MAX_JOBS_NAMED,
    NOT_CONNECTED,
    THROUGH_STORE,
    PauseCommands,
)


class MuteCommands(PauseCommands):
    """Executes the commands on the tracker of the mutes.

    Any node can send a message, so a mute waits for all nodes, and not for the leader. It stays out of the claim log.
    """

    def _predict(self, change: PauseChange, *, is_group: bool) -> Done:
        done = replace(super()._predict(change, is_group=is_group), blocked=())  # The jobs' children still run.
        return done if change.pause is None else replace(done, message=self._name_monitors(change))

    def _name_monitors(self, change: PauseChange) -> str | None:
        """Name the muted jobs that check in with a monitor. It would also raise an alarm if the check-ins stopped."""
        jobs = [name for name in self._pauses.select(change) if self._loaded.jobs[name].options.raw.get("monitor")]
        if not jobs:
            return None
        names = format_names(jobs, MAX_JOBS_NAMED)
        return f"the `monitor` of {names} still gets the failures, so pause it in its service"

    async def _share(self, given: PauseChange, *, protects: bool) -> tuple[bool, str]:
        """Return whether each node that is up has confirmed the change, and a message for the operator."""
        change = self._stamp(given, protects=False)
        is_shared = self._pauses.add(change, share=True)
        later = THROUGH_STORE if self._state.shared else "it reaches them once they can hear this node"
        if not is_shared:
            rest = THROUGH_STORE if self._state.shared else "this holds on this node only"
            return False, f"not confirmed: the nodes cannot exchange more separate mutes, so use a pattern; {rest}"
        if self._status_exchange.find_transport() is None:
            return False, f"not confirmed: {later}" if self._state.shared else NOT_CONNECTED
        if unheard := await self._wait_for_nodes(change):
            return False, f"not confirmed: no answer from {', '.join(unheard)}; {later}"
        return True, f"confirmed by {', '.join(sorted({self._loaded.node, *self._list_informed(change)}))}"
