"""Pauses and resumes jobs for the whole cluster, and reports which nodes are known to have the change."""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

import anyio
from attrs import define
from msgspec import structs

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.policies import ClusterPolicy
from cronstable.model.printable import format_names
from cronstable.plugin.contract.commands import (
    Actor,
    CommandOutcome,
    Done,
    NoSuchJob,
    Pause,
    PauseJobs,
    Refused,
    Resume,
    ResumeJobs,
)
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.pauses import POLL_INTERVAL, PauseTracker, make_pause
from cronstable_daemon.engine.gate.rules.pause_set import CHANGE_BYTES, is_overtaken, measure
from cronstable_daemon.engine.gate.rules.pauses import ALL_JOBS_LAYER, PauseChange, PauseInterval, make_change_id
from cronstable_daemon.engine.gate.rules.protection import is_forbidden
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.rules import node_status
from cronstable_daemon.features.cluster_view.shared_runs import SharedRuns
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.control.rules.maintenance import list_layers_to_resume

CONFIRM_TIMEOUT: Final[Seconds] = 12.0
"""How long a change waits for the leader, which looks for requests every 5 seconds."""
ANSWER_TIMEOUT: Final[Seconds] = node_status.POLL_INTERVAL + 2
"""How long a change waits for the other nodes. Each reads the statuses once in that time."""
PEER_TIMEOUT: Final[Seconds] = 3.0
RESTORE_TIMEOUT: Final[Seconds] = 3.0
MAX_JOBS_NAMED: Final = 5
CHECK_INTERVAL: Final[Seconds] = 0.02
MAX_PATTERNS: Final = 32
NOT_CONNECTED: Final = "not confirmed: this holds on this node only, because nothing connects the nodes"
THROUGH_STORE: Final = f"the other nodes follow through the state store within {POLL_INTERVAL:g} s while it works"


@define(kw_only=True, eq=False, repr=False, slots=False)
class PauseCommands:
    """Executes the commands that pause and resume jobs. A change is in force on this node at once."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _claims: ClaimLogClient
    _state: StateClient
    _pauses: PauseTracker
    _status_exchange: StatusExchange
    _runs: SharedRuns
    _clock: Clock
    _ids: Ids

    async def do(self, command: Pause | Resume | PauseJobs | ResumeJobs, by: Actor) -> CommandOutcome:
        """Apply the command, and wait for a bounded time until the cluster has it."""
        protects = isinstance(command, Pause | PauseJobs) and command.protect
        if protects and by.limited:
            return Refused("only a caller with access to all jobs can protect a pause")
        await self._learn_of_pauses()
        change = _make_change(command, self._clock.now().wall, by)
        if by.own_pauses_only:
            # The layer also spares a pause that is shorter than the sender's, or that this node has not heard of.
            change = structs.replace(change, id=make_change_id("", layer=_name_layer(by)))
        elif isinstance(command, PauseJobs | ResumeJobs) and command.keep_others:
            change = structs.replace(change, id=make_change_id("", layer=self._choose_layer(change, by)))
        is_group = isinstance(command, PauseJobs | ResumeJobs)
        if (refusal := self._check_selection(change, is_group=is_group)) is not None:
            return refusal
        if by.own_pauses_only and (other := self._find_other_pause(change)) is not None:
            return Refused(
                f"nothing was changed, because only root can change the pause of {other.job} {other.describe()}"
            )
        if (why := self._explain_protection(change)) is not None:
            return Refused(f"nothing was changed, because {why}")
        done = self._predict(change, is_group=is_group)
        if isinstance(command, PauseJobs | ResumeJobs) and command.dry_run:
            return done
        if self._loaded.config.cluster is None:
            self._pauses.add(self._stamp(change, protects=protects), share=False)
            return done
        confirmed, message = await self._share(change, protects=protects)
        if (why := self._explain_protection(change)) is not None:  # This node has only now heard of that pause.
            confirmed, message = False, f"not confirmed: {why}"
        if done.message is not None:
            message = f"{message}; {done.message}"
        return replace(done, confirmed=confirmed, message=message)

    async def _learn_of_pauses(self) -> None:
        """Wait briefly for the pauses from before a restart, and for those that another node has just taken."""
        if not self._pauses.is_restored:
            with anyio.move_on_after(RESTORE_TIMEOUT):
                await self._pauses.wait_restored()
        await self._status_exchange.refresh()

    def _choose_layer(self, change: PauseChange, by: Actor) -> str:
        """Return the layer of a change for all jobs. A resume without a recent pause for all jobs has none.

        For a limited caller, "all" means its own jobs, so its pause gets a layer of its own.
        """
        own = _name_layer(by) if by.limited else ALL_JOBS_LAYER
        if change.pause is not None:
            return own
        changes = self._pauses.list_shared()
        recent = list_layers_to_resume(changes, now=change.at, own_pause_since=self._find_newest_own_pause(change))
        if own in recent:
            return own
        return ALL_JOBS_LAYER if ALL_JOBS_LAYER in recent else ""

    def _find_newest_own_pause(self, change: PauseChange) -> float:
        """Return the start of the newest own pause that is in force for a job of ``change``."""
        pauses = (self._pauses.get_layers(job).own for job in self._pauses.select(change))
        return max((each.since for each in pauses if each is not None and change.at < each.until), default=-math.inf)

    def _check_selection(self, change: PauseChange, *, is_group: bool) -> NoSuchJob | Refused | None:
        for name in change.names:
            if name not in self._loaded.jobs:
                return NoSuchJob(name)
        if is_group and (measure(change) > CHANGE_BYTES - 100 or len(change.patterns) > MAX_PATTERNS):
            limits = f"about {CHANGE_BYTES // 1024} KiB of names and {MAX_PATTERNS} patterns"
            return Refused(f"one request takes {limits}; use a pattern that covers more jobs, or several requests")
        if not (change.names or change.patterns):
            return Refused("no job is named")
        for pattern in change.patterns:
            if not self._pauses.match(pattern):
                return NoSuchJob(pattern)
        return None

    def _find_other_pause(self, change: PauseChange) -> Pause | None:
        """Return a pause of another layer that one of the jobs shows.

        A change beneath it would have no visible effect, and many would push that pause out of the job's stream.
        """
        for job in self._pauses.select(change):
            pause = self._pauses.find(job)
            if pause is not None and not self._is_shown_pause_replaced(job, change):
                return pause
        return None

    def _explain_protection(self, change: PauseChange) -> str | None:
        """Name the protected pause that forbids the change. Of several, name the one that ends last."""
        jobs: dict[PauseInterval, list[str]] = {}
        for job in self._pauses.select(change):
            if (protected := self._pauses.get_protected(job)) is not None and is_forbidden(change, protected):
                jobs.setdefault(protected, []).append(job)
        if not jobs:
            return None
        last = max(jobs, key=lambda each: each.until)
        names, pause = format_names(jobs[last], MAX_JOBS_NAMED), Pause("", last.until, last.note, by=last.by)
        return f"it takes access to all jobs to shorten or resume the protected pause of {names} {pause.describe()}"

    def _predict(self, change: PauseChange, *, is_group: bool) -> Done:
        """Return the outcome of a change that is not yet applied."""
        paused = self._pauses.in_force
        jobs = self._pauses.select(change)
        replaced = tuple(paused[job] for job in jobs if job in paused and self._is_shown_pause_replaced(job, change))
        kept = self._predict_kept(jobs, change)
        jobs = [job for job in jobs if job not in kept]
        is_resume = change.pause is None
        if is_resume:
            jobs = [job for job in jobs if job in paused]
        descendants = () if is_resume else self._loaded.config.rules.list_blocked(*jobs)
        blocked = tuple(name for name in descendants if self._loaded.jobs[name].options.enabled)
        return Done(len(jobs) if is_group else None, replaced=replaced, blocked=blocked, kept=tuple(kept.values()))

    def _is_shown_pause_replaced(self, job: str, change: PauseChange) -> bool:
        layers = self._pauses.get_layers(job)
        return not change.layer or layers.pauses.get(change.layer) is layers.longest

    def _predict_kept(self, jobs: Iterable[str], change: PauseChange) -> dict[str, Pause]:
        """Return the pause of each job that stays paused for longer than the change says."""
        kept = {}
        for job in jobs:
            after = self._pauses.get_layers(job).apply(change)
            if change.shortens(after.longest) and (pause := make_pause(job, after, change.at)):
                kept[job] = pause
        return kept

    def _stamp(self, change: PauseChange, *, protects: bool) -> PauseChange:
        key = make_change_id(self._ids.token(6), layer=change.layer, is_protected=protects)
        return self._pauses.stamp(change, key)

    async def _share(self, given: PauseChange, *, protects: bool) -> tuple[bool, str]:
        """Return whether the leader has confirmed the change, and a message for the operator."""
        # An election that has not started yet may turn out to have a claim log.
        has_log = self._cluster.claims is not None or not self._cluster.is_running
        uses_exchange = not has_log and self._status_exchange.find_transport() is self._status_exchange.peers
        for _ in range(2):
            change = self._stamp(given, protects=protects)
            if not self._pauses.add(change, share=has_log or uses_exchange):
                return False, self._describe_unshared(is_full=has_log or uses_exchange)
            is_answered = await (self._wait_for_leader(change) if has_log else self._wait_for_peers(change))
            # A change from a node with a fast clock may sort after this one. If so, try again with a higher order.
            if not is_overtaken(self._pauses.pause_set, change) or (has_log and not is_answered):
                break
        else:
            return False, "not confirmed: another pause or resume of these jobs came at the same time; check the status"
        if not has_log:
            nodes = ", ".join(sorted({self._loaded.node, *self._list_informed(change)}))
            return False, f"best effort, because this backend has no claim log: known to {nodes}"
        later = THROUGH_STORE if self._state.shared else "it reaches the other nodes once they can hear this node"
        if is_answered:
            return await self._confirm_with_followers(change, later)
        return False, f"not confirmed: no leader has acknowledged it, so only this node is sure to follow it; {later}"

    async def _confirm_with_followers(self, change: PauseChange, later: str) -> tuple[bool, str]:
        """Wait for all nodes if they can start a paused job without a leader. The store may be stopped next."""
        jobs = filter(None, map(self._loaded.jobs.get, self._pauses.select(change)))
        policies = {job.options.cluster_policy for job in jobs}
        if change.pause is None or policies <= {ClusterPolicy.LEADER}:
            return True, "confirmed by the leader"
        if unheard := await self._wait_for_nodes(change):
            return False, f"not confirmed: the leader has it, but no answer came from {', '.join(unheard)}; {later}"
        return True, "confirmed by the leader and by each node that is up"

    def _describe_unshared(self, *, is_full: bool) -> str:
        if is_full:
            rest = THROUGH_STORE if self._state.shared else "this holds on this node only"
            return f"not confirmed: the cluster has no room for more separate pauses, so use a pattern; {rest}"
        if self._state.shared:
            return f"best effort, because no leader can confirm it without a claim log: {THROUGH_STORE}"
        return NOT_CONNECTED

    async def _wait_for_leader(self, change: PauseChange) -> bool:
        def is_answered() -> bool:
            if not self._pauses.pause_set.has(change):
                return True  # A later change has replaced it.
            if (log := self._claims.open_log) is not None:
                return log.is_pause_confirmed(change)
            return any(change.id in other.confirmed for other in self._status_exchange.list_statuses())

        self._claims.wake()
        with self._status_exchange.ask(change.id):
            return await self._status_exchange.wait_until(is_answered, CONFIRM_TIMEOUT, CHECK_INTERVAL)

    async def _wait_for_peers(self, change: PauseChange) -> bool:
        with self._status_exchange.ask(change.id):
            peers = set(self._status_exchange.peers.list_peers())
            return await self._status_exchange.wait_until(
                lambda: peers.issubset(self._list_informed(change)), PEER_TIMEOUT, CHECK_INTERVAL
            )

    async def _wait_for_nodes(self, change: PauseChange) -> list[str]:
        """Return the nodes that may be up, and have not answered. If the nodes are not known, wait the whole time."""
        with self._status_exchange.ask(change.id):
            await self._clock.sleep(
                2 * node_status.QUICK_INTERVAL
            )  # The next read shows the nodes that have just started.
            await self._runs.refresh()
            knows_nodes = self._runs.get_coverage().source != "none"
            members = self._runs.list_members()
            down = [each.name for each in members if each.status in ("stopped", "silent")]

            def list_unheard() -> list[str]:
                nodes = {each.name for each in members} | {each.node for each in self._status_exchange.list_statuses()}
                return sorted(nodes.difference([self._loaded.node], down, self._list_informed(change)))

            def is_answered() -> bool:
                return knows_nodes and not list_unheard()

            await self._status_exchange.wait_until(is_answered, ANSWER_TIMEOUT, CHECK_INTERVAL)
        return list_unheard()

    def _list_informed(self, change: PauseChange) -> list[str]:
        return [other.node for other in self._status_exchange.list_statuses() if change.id in other.heard]


def _name_layer(by: Actor) -> str:
    return f"by {by.label}"


def _make_change(command: Pause | Resume | PauseJobs | ResumeJobs, now: float, by: Actor) -> PauseChange:
    pause = None
    if isinstance(command, Pause | PauseJobs):
        since = now if command.since is None else command.since
        pause = PauseInterval(since, command.until, command.note, command.by, command.channel)
    if isinstance(command, Pause | Resume):
        return PauseChange("", now, now, pause, (command.job,), limited=by.limited)
    names, patterns = tuple(dict.fromkeys(command.jobs)), tuple(dict.fromkeys(command.patterns))
    return PauseChange("", now, now, pause, names, patterns, limited=by.limited)
