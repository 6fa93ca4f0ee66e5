"""The gossip election: polls peers, answers their requests and detects stalls, on behalf of a ``Node``."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

import anyio

from cronstable.api import ClusterView, ElectionContext, FleetReport, Host, Json, Seconds, Started
from cronstable_gossip import decisions, payload, settings
from cronstable_gossip.change_log import ChangeLog
from cronstable_gossip.decision_queries import DecisionQueries
from cronstable_gossip.exchange import Exchange
from cronstable_gossip.load import NodeLoad
from cronstable_gossip.membership import Node, Timing, parse_scheme
from cronstable_gossip.model import Claim, LocalNode, PollFailure, PollSuccess, Report, StatsSample
from cronstable_gossip.network import Timeouts, TlsNetwork
from cronstable_gossip.payload import BadReport
from cronstable_gossip.settings import Settings, shares_node_stats
from cronstable_gossip.summaries import Summaries, build_fleet, build_own_entry
from cronstable_gossip.wire import Caller, MakeTransport, Reply, Transport, Untrusted

ROTATION_INTERVAL: Final[Seconds] = 60.0
REPORT_CACHE_TIME: Final[Seconds] = 1.0
"""The time for which an unchanged report is reused, although its countdowns advance."""
SUMMARY_CACHE_TIME: Final[Seconds] = 0.1
"""The time for which answers to polls share one reading of the run summaries. It adds to the age of ``GET /fleet``."""
FIRST_ROUND_TIMEOUT: Final[Seconds] = 30.0
PUSH_TIMEOUT: Final[Seconds] = 10.0
"""The time limit for announcing an @reboot run to peers. It is shorter than the host's limit for the call."""
PUBLISH_DELAY: Final[Seconds] = 0.05
"""The delay between a response and the fleet report, so that responses that arrive together share one report."""
SAMPLE_INTERVAL: Final[Seconds] = 5.0
"""The shortest time between two samples of the node's load. CPU usage over a shorter time is mostly noise."""
STOP_TIMEOUT: Final[Seconds] = 5.0
REBOOT_RUNS_KEY: Final = "reboot_runs"
"""The key in ``ElectionContext.memory`` for the job-set id and its @reboot runs."""
REFRESH_SHARE: Final = 0.9
"""The fraction of ``connectTimeout`` allowed for a poll on a stale view, so that it ends before the host gives up."""
GRACE_SHARE: Final = 0.05
"""The fraction of ``connectTimeout`` that an outdated poll gets to finish before it is cancelled."""


def make(context: ElectionContext, host: Host) -> GossipElection:
    """Create the election for ``backend: gossip``."""
    section = settings.read(context.cluster, context.node_name)
    timeouts = Timeouts(context.connect_timeout, section.interval * 2 + context.connect_timeout)

    def network(instance_id: str) -> Transport:
        return TlsNetwork(host, section.listen, section.peers, section.tls, instance_id, timeouts)

    return GossipElection(context, host, section, network)


class GossipElection:
    """An ``Election`` that polls each peer on its own timer. A report's age counts from when its poll was sent.

    It also implements ``Observable``, ``Refreshable``, ``Adjustable``, ``SupportsPreflight`` and ``RebootLedger``.
    """

    def __init__(
        self,
        context: ElectionContext,
        host: Host,
        section: Settings,
        make_transport: MakeTransport,
        rotation_interval: Seconds = ROTATION_INTERVAL,
        *,
        log_prefix: str = "cluster",
        node_load: NodeLoad | None = None,
    ) -> None:
        self._context = context
        self._host = host
        self._section = section
        self._timing = Timing(section.interval, context.connect_timeout)
        self._rotation_interval = rotation_interval
        self._load = node_load or NodeLoad(host)
        self._shares_stats = shares_node_stats(context.beside.get("observability"))
        self._stats: Mapping[str, float] | None = None
        job_set_id = context.job_set_id()
        # Each election gets a new instance id, so peers must acknowledge it again after a restart.
        me = LocalNode(
            context.node_name,
            host.ids.token(16),
            job_set_id,
            parse_scheme(job_set_id),
            context.distribution,
            context.elect_leader,
            section.drift_after,
            section.interval,
            str(section.listen),
        )
        self._node = Node(me, [str(peer) for peer in section.peers], self._timing, now=host.clock.now().boot)
        self._transport = make_transport(me.instance_id)
        self._summaries = Summaries(host)
        self._decision_queries = DecisionQueries(host.clock, self._transport, lambda: self._node.peers, me.name)
        self._exchange = Exchange(self._transport, lambda: self._node.peers, me.name)
        self._log_prefix = log_prefix
        self._change_log = ChangeLog(host.log, log_prefix, decides=log_prefix == "cluster", elects=me.elect_leader)
        count = len(section.peers)
        self._tags: list[str | None] = [None] * count
        self._cache: list[Report | None] = [None] * count
        self._polls: list[anyio.CancelScope | None] = [None] * count
        self._sent = [float("-inf")] * count
        self._is_replacement = [False] * count
        self._wakes = [anyio.Event() for _ in range(count)]
        self._caller_job_sets: list[str | None] = [None] * count
        self._hangups = [float("-inf")] * count
        self._results: dict[int, PollSuccess | PollFailure] = {}
        self._changed = anyio.Event()
        self._poll_finished = anyio.Event()
        self._built: tuple[tuple[object, ...], float, payload.Body] | None = None
        self._summaries_updated = float("-inf")
        self._next_batch = float("-inf")
        self._refreshing = 0
        self._stale = False
        self._announced = -1
        self._running = False

    # -- Election -----------------------------------------------------------------------------------------------------

    def view(self) -> ClusterView:
        """Return the current cluster view, after checking whether the event loop has stalled."""
        now = self._host.clock.now().boot
        self._follow_job_set()
        if self._running and self._node.beat(now):
            self._handle_stall()
        return self._node.get_view(now) if self._running else self._node.build_idle_view()

    async def rehearse(self) -> None:
        """Check that the certificates load."""
        await self._transport.rehearse()

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve and poll until cancelled. Signal readiness after one round, or after ``FIRST_ROUND_TIMEOUT``."""
        await self._transport.open(self)
        try:
            self._restore_reboot_runs()
            self._node.begin(self._now())
            self._running = True
            self._beat()
            async with anyio.create_task_group() as tasks:
                with anyio.move_on_after(FIRST_ROUND_TIMEOUT):
                    async with anyio.create_task_group() as first:
                        for index in range(len(self._section.peers)):
                            first.start_soon(self._poll, index)
                self._settle()
                for index in range(len(self._section.peers)):
                    tasks.start_soon(self._poll_forever, index)
                tasks.start_soon(self._rotate)
                tasks.start_soon(self._publish)
                task_status.started()
        finally:
            self._running = False
            runs = payload.build_reboot_ran(self._node.me.job_set_id, self._node.get_reboot_runs())
            self._context.memory[REBOOT_RUNS_KEY] = runs.decode()
            self._host.publish(FleetReport(self._context.backend, ()))
            self._announce()
            with anyio.CancelScope(shield=True), anyio.move_on_after(STOP_TIMEOUT):
                await self._transport.close()

    async def wait_change(self) -> None:
        """Wait until the view may have changed."""
        await self._changed.wait()

    async def refresh(self) -> None:
        """Poll all peers now, and wait until each reachable one has answered or failed."""
        asked = self._now()
        self._refreshing += 1
        try:
            self._poll_all_now()
            while self._running and not self._node.has_polled_all_since(asked):
                await self._changed.wait()
        finally:
            self._refreshing -= 1

    def adjust(self, beside: Mapping[str, Json]) -> None:
        """Apply an edit of ``observability.shareNodeStats``."""
        self._shares_stats = shares_node_stats(beside.get("observability"))

    def _now(self) -> float:
        return self._host.clock.now().boot

    def _announce(self) -> None:
        self._changed.set()
        self._changed = anyio.Event()

    def _follow_job_set(self) -> None:
        """Poll all peers at once if a reload has changed the job set. The polls tell them of the change."""
        if self._node.set_job_set(self._context.job_set_id()) and self._running:
            for wake in self._wakes:
                wake.set()
            self._settle()

    def _beat(self) -> None:
        """Check for a stall of the event loop, and schedule the next check."""
        if not self._running:
            return
        asyncio.get_running_loop().call_later(self._timing.max_stall / 2, self._beat)
        if self._node.beat(self._now()):
            self._handle_stall()
        elif self._node.is_waiting:
            self._settle()
        self._follow_job_set()

    def _handle_stall(self) -> None:
        self._host.log.warning("%s: this node stalled; it polls its peers again before it acts", self._log_prefix)
        self._poll_all_now()
        self._announce()

    def _poll_all_now(self, excluding: int | None = None) -> None:
        for index in range(len(self._section.peers)):
            if index == excluding:
                continue
            poll = self._polls[index]
            # Let a replacement poll reach its timeout. Otherwise a job that is due every second would restart the poll
            # every second, and a silent peer would never be detected.
            if poll is not None and not (self._is_replacement[index] and self._node.is_current(self._sent[index])):
                # The response may already have arrived, and cancelling costs both sides a new handshake.
                grace = GRACE_SHARE * self._timing.timeout
                asyncio.get_running_loop().call_later(grace, self._cancel_poll, index, poll)
            self._wakes[index].set()

    def _cancel_poll(self, index: int, poll: anyio.CancelScope) -> None:
        if self._polls[index] is poll:
            self._is_replacement[index] = True
            poll.cancel()

    def _settle(self) -> None:
        """Update the node's state, schedule early polls, and wake the tasks that wait for a change."""
        before = self._node.candidacy.claim
        for index in self._node.settle(self._now()):
            sent = self._node.peers[index].sent or 0.0
            self._wake_in(index, sent + self._timing.fast_interval - self._now())
        if before is not Claim.STANDING and self._node.candidacy.claim is Claim.STANDING:
            for wake in self._wakes:
                wake.set()
        stale, before_stale = self._node.is_stale(self._now()), self._stale
        self._stale = stale
        if self._node.generation != self._announced:
            self._announced = self._node.generation
            self._change_log.log_changes(self._node.peers, self._node.me, self._node.get_state())
            self._announce()
        elif self._refreshing or stale != before_stale:
            self._announce()

    # -- polling ------------------------------------------------------------------------------------------------------

    async def _poll_forever(self, index: int) -> None:
        sent = float("-inf")
        while True:
            # A timer is cheaper than a timeout, which would cancel the wait before every poll.
            wake = self._wakes[index]
            due = asyncio.get_running_loop().call_later(max(0.0, self._compute_delay(index, sent)), wake.set)
            try:
                await wake.wait()
            finally:
                due.cancel()
            self._wakes[index] = anyio.Event()
            sent = self._sent[index] = self._now()
            with anyio.CancelScope() as self._polls[index]:
                await self._poll(index)
                self._is_replacement[index] = False
            self._polls[index] = None

    def _compute_delay(self, index: int, sent: float) -> Seconds:
        """Return the seconds until the next poll of peer ``index``.

        Polls that are due within a tenth of an interval are sent together, so that the event loop wakes only once.
        """
        now = self._now()
        due = now + self._node.compute_poll_delay(index, sent, now, self._host.rng.random())
        latest = sent + self._timing.interval
        earliest = latest - self._timing.interval / 10
        if due < earliest:
            return due - now
        if not max(earliest, now) <= self._next_batch <= latest:
            self._next_batch = due
        return self._next_batch - now

    async def _poll(self, index: int) -> None:
        """Poll one peer and apply the result."""
        sent = self._now()
        timeout = self._timing.timeout * (REFRESH_SHARE if self._node.is_stale(sent) else 1.0)
        is_follower = self._node.candidacy.claim is Claim.NONE
        try:
            reply = await self._transport.poll(
                index, self._tags[index], timeout, is_follower=is_follower, job_set_id=self._node.me.job_set_id
            )
            outcome: PollSuccess | PollFailure = PollSuccess(
                self._read(index, reply), sent, self._host.clock.now().wall
            )
            self._record_stats(index, reply.stats, sent)
        except Untrusted as error:
            outcome = PollFailure(str(error), sent, untrusted=True)
        except ConnectionRefusedError as error:
            outcome = PollFailure(str(error), sent, refused=True)
        except (OSError, BadReport) as error:
            outcome = PollFailure(str(error) or type(error).__name__, sent)
            if isinstance(error, ConnectionError) and self._node.peers[index].fresh:
                # The port of a killed process may reset one connection before it refuses the next.
                self._wake_in(index, sent + self._timing.fast_interval - self._now())
        except Exception as error:  # noqa: BLE001 - one bad response must not stop the election
            outcome = PollFailure(f"its answer cannot be read: {type(error).__name__}: {error}", sent)
            self._change_log.log_unexpected_error(self._node.peers[index].host, error)
        self._results[index] = outcome
        if self._node.has_polled or len(self._results) == len(self._node.peers):
            self._apply_results()
        elif len(self._results) == 1:
            # Apply the first results together. An address may lead to this node, or two addresses to one peer. Until
            # their polls return, the cluster size is too high and would look like a conflict.
            asyncio.get_running_loop().call_later(self._timing.first_results_wait, self._apply_results)

    def _apply_results(self) -> None:
        results, self._results = self._results, {}
        if not results or not self._running:
            return
        self._poll_finished.set()
        self._follow_job_set()
        for index, outcome in results.items():
            if self._node.record_poll(index, outcome, self._now()):
                self._poll_all_now(excluding=index)
        self._settle()

    def _read(self, index: int, reply: Reply) -> Report:
        """Return the report in a reply, or the cached report for a 304."""
        if reply.status == 304:
            report = self._cache[index]
            if self._tags[index] is None or report is None:
                self._forget(index)
                raise BadReport("answered 304 to a request without an ETag")
            return report
        self._forget(index)
        report = payload.parse(reply.body or b"")
        if reply.etag is not None:
            self._tags[index], self._cache[index] = reply.etag, report
        return report

    def _record_stats(self, index: int, header: str | None, sent: float) -> None:
        """Store a peer's node stats. Ignore a malformed header, so that the previous values expire."""
        if header is None:
            self._node.record_stats(index, None)
        elif values := payload.parse_stats(header):
            self._node.record_stats(index, StatsSample(values, sent))

    def _forget(self, index: int) -> None:
        self._tags[index], self._cache[index] = None, None

    async def _rotate(self) -> None:
        while True:
            await self._host.clock.sleep(self._rotation_interval)
            await self._transport.rotate()

    async def _publish(self) -> None:
        """Publish the fleet report as soon as polls return, and at least once per interval."""
        sampled = float("-inf")
        while True:
            if not self._shares_stats:
                self._stats = None
            elif self._now() - sampled >= SAMPLE_INTERVAL:
                sampled = self._now()
                self._stats = await self._load.sample()
            self._poll_finished = anyio.Event()
            self._summaries.update()
            jobs, truncated = self._summaries.render(), self._summaries.truncated
            name, host, wall = self._context.node_name, str(self._section.listen), self._host.clock.now().wall
            own = build_own_entry(name, host, wall, jobs, truncated=truncated, stats=self._stats)
            self._node.forget_old_stats(self._now())
            nodes = build_fleet(own, self._node.peers, self._now())
            report = FleetReport(
                self._context.backend, nodes, self._timing.interval, self._decision_queries.ask, self._exchange
            )
            self._host.publish(report)
            with anyio.move_on_after(self._timing.interval):
                await self._poll_finished.wait()
            await self._host.clock.sleep(PUBLISH_DELAY)

    # -- answering ----------------------------------------------------------------------------------------------------

    def handle_poll(self, caller: Caller) -> Reply:
        """Answer a poll. Check for a stall first, because this may be the first code to run after one."""
        now = self._now()
        self._follow_job_set()
        if self._node.beat(now):
            self._handle_stall()
        if caller.instance_id is not None:
            self._handle_caller(caller.instance_id, now, is_follower=caller.is_follower)
            self._handle_caller_job_set(caller)
        body = self._encode_report(now, caller.etag)
        stats = payload.build_stats(self._stats) if self._shares_stats and self._stats else None
        if caller.etag == body.etag:
            return Reply(304, body.etag, None, stats)
        return Reply(200, body.etag, body.content, stats)

    def _handle_caller(self, instance_id: str, now: float, *, is_follower: bool) -> None:
        """Poll early when an unknown instance calls, because a peer has probably started.

        Its first call also triggers polls of reachable peers, since one may have restarted unnoticed. Later calls do
        not, since a node that is missing from ``peers`` keeps calling.
        """
        first = self._node.record_caller(instance_id, now, is_follower=is_follower)
        if self._node.is_known(instance_id):
            return
        for index, peer in enumerate(self._node.peers):
            soonest = (peer.sent or 0.0) + self._timing.fast_interval
            if first and peer.fresh:
                asyncio.get_running_loop().call_later(
                    max(0.0, soonest - now), self._poll_if_unknown, index, instance_id, now
                )
            elif not peer.fresh and not peer.is_self and soonest < now:
                self._wakes[index].set()

    def _handle_caller_job_set(self, caller: Caller) -> None:
        """Poll a peer at once, and only once, when its call shows that its job set has changed."""
        for index, peer in enumerate(self._node.peers):
            if peer.instance_id == caller.instance_id and caller.job_set_id != self._caller_job_sets[index]:
                self._caller_job_sets[index] = caller.job_set_id
                if caller.job_set_id != peer.job_set_id:
                    self._wakes[index].set()

    def _poll_if_unknown(self, index: int, instance_id: str, called_at: float) -> None:
        peer = self._node.peers[index]
        if not peer.is_self and (peer.sent or 0.0) < called_at and not self._node.is_known(instance_id):
            self._wakes[index].set()

    def _encode_report(self, now: float, caller_etag: str | None) -> payload.Body:
        """Return the encoded report. Reuse an unchanged one if it is recent or the caller has its ETag."""
        if now - self._summaries_updated >= SUMMARY_CACHE_TIME:
            self._summaries_updated = now
            self._summaries.update()
        node = self._node
        waits = node.find_possible_leaders(now)
        key = (node.generation, node.me.job_set_id, node.is_stale(now), waits, self._summaries.version)
        if self._built is not None and self._built[0] == key:
            _, built_at, body = self._built
            if body.etag == caller_etag or now - built_at < REPORT_CACHE_TIME:
                return body
        report = node.build_report(now, self._summaries.render(), truncated=self._summaries.truncated)
        body = payload.build(report, self._host.clock.now().wall)
        self._change_log.log_report_size(body)
        self._built = (key, now, body)
        return body

    def handle_push(self, body: bytes) -> bool:
        """Record a peer's @reboot runs, unless they belong to another job set. Return False for a malformed body."""
        try:
            job_set_id, names = payload.parse_reboot_ran(body)
        except BadReport:
            return False
        self._follow_job_set()
        if self._node.mark_ran(job_set_id, names):
            self._announce()
        return True

    def prepare_decisions(self, job: str, limit: int) -> Callable[[], bytes]:
        """Capture this node's decisions on ``job``, and return a function that encodes them."""
        name, records = self._context.node_name, self._host.decisions(job, limit)
        return lambda: decisions.build(name, records)

    def handle_hangup(self, index: int) -> None:
        """Poll a peer that closed its connection, to find out whether it has stopped.

        This happens at most twice per interval, because a peer might close the connection after every response.
        """
        now = self._now()
        if self._running and self._hangups[index] <= now:
            self._hangups[index] = max(now, self._hangups[index] + self._timing.interval / 2)
            self._wake_in(index, self._hangups[index] - now)

    def _wake_in(self, index: int, seconds: Seconds) -> None:
        asyncio.get_running_loop().call_later(max(0.0, seconds), self._wake, index)

    def _wake(self, index: int) -> None:
        self._wakes[index].set()

    # -- RebootLedger -------------------------------------------------------------------------------------------------

    def _restore_reboot_runs(self) -> None:
        """Take over the @reboot runs from the election that a reload replaced, if the job set is the same."""
        if (runs := self._context.memory.get(REBOOT_RUNS_KEY)) is not None:
            self.handle_push(runs.encode())

    def reboot_ran(self, job: str) -> bool | None:
        """Return whether the @reboot job has run under the current job set, or None if that is not known yet."""
        self._follow_job_set()
        return self._node.reboot_ran(job)

    async def mark_reboot_ran(self, job: str) -> bool:
        """Record an @reboot run and announce it to reachable peers. Return False if the job has already run."""
        self._follow_job_set()
        job_set_id = self._node.me.job_set_id
        if self._node.reboot_ran(job):
            return False
        self._node.mark_ran(job_set_id, [job])
        body = payload.build_reboot_ran(job_set_id, [job])
        # The run is recorded now, so it must start even if the announcements fail.
        with anyio.move_on_after(min(self._timing.timeout, PUSH_TIMEOUT)):
            async with anyio.create_task_group() as pushes:
                for index, peer in enumerate(self._node.peers):
                    if peer.fresh and not peer.is_self:
                        pushes.start_soon(self._push, index, body)
        return True

    async def _push(self, index: int, body: bytes) -> None:
        try:
            await self._transport.push(index, body, self._timing.timeout)
        except (OSError, BadReport) as error:
            # The peer learns of the run from its next poll.
            self._host.log.debug(
                "cluster: cannot announce an @reboot run to %s: %s", self._node.peers[index].host, error
            )
