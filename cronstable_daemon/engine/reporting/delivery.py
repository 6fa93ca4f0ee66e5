"""Delivers queued messages, and resends a failure report that its receiver did not take.

Each distinct reporter section is a *target* with its own bounded queue and task, so a hung endpoint delays no other.
A notifier with several receivers has one more target for each, and the section's own target only copies to them.
Messages from one job to one kind of notifier are delivered in order, even across targets. A failure report that
the receiver did not take moves to the target's backlog, where it delays no other message. So does an alert, and any
message that met a limit of this machine. ``rules/resending.py`` times its next try.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple, cast

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct, field, structs

from cronstable.config.bound_secrets import prepare_to_send
from cronstable.config.loaded import LoadedConfig
from cronstable.config.report_sections import ADDRESS_KEYS, parse_to_send
from cronstable.messages.group_text import list_jobs
from cronstable.messages.notifier_calls import CREATE_TIMEOUT, SEND_TIMEOUT, TIMEOUT_MARGIN, describe_error
from cronstable.model.clock import Seconds
from cronstable.model.events import UndeliveredReport
from cronstable.model.hooks import PROBLEM_EVENTS
from cronstable.model.job import BOUND_KEY, MASK_KEY, Json
from cronstable.model.output import discard_output, fit_into_queue, shorten_output
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import (
    ClosesIncidents,
    HasReceivers,
    HasSendTimeout,
    HealthChange,
    Message,
    Notifier,
    QuorumLoss,
    Report,
)
from cronstable.plugin.descriptors import NotifierBackend
from cronstable.plugin.errors import FactoryError, InvalidSettings, NotDelivered
from cronstable.plugin.manager import Provided
from cronstable.system.resource_limits import is_local_fault, is_out_of_files
from cronstable.system.secret import SecretSource, UnreadableSecret
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.reporting.audiences import Audience
from cronstable_daemon.engine.reporting.descriptions import describe_message, name_event
from cronstable_daemon.engine.reporting.rules.resending import KEEP_TRYING, KEEP_TRYING_ALERT, LIMIT, Backlog
from cronstable_daemon.engine.reporting.rules.undelivered import FailedDeliveryLog, ReportRoute
from cronstable_daemon.engine.reporting.sections import SectionParser, get_sections, identify_section

QUEUE_LIMIT: int = 1000
"""The most messages that wait per target before the oldest is dropped. One outage can fail hundreds of jobs."""
ATTEMPTS: int = 3
RETRY_DELAY: Seconds = 1.0
"""The delay before the second try. The delay before the third is four times as long."""
MAX_RETRY_DELAY: Seconds = 30.0
"""The longest delay between tries, even if the receiver asks for more."""
SHUTDOWN_GRACE: Seconds = 5.0
"""How long a stopping daemon keeps delivering queued messages."""
MAX_SHOWN_ERROR: int = 300
"""The characters of a reporter's error that the API shows. The log has all of it."""

MakeNotifier = Callable[[Provided[NotifierBackend], object, Host], Notifier]


class Chain(NamedTuple):
    """The messages that are delivered in order. ``subject`` names their jobs, and is empty for a node's events."""

    subject: str
    reporter: str
    receiver: str | None = None


class NotifierCounts(Struct):
    """One notifier's delivery counts since the daemon started. A ``dropped`` message was never tried."""

    sent: int = 0
    failed: int = 0
    dropped: int = 0


class _Copies(Struct):
    """The ``receivers`` that have been given a message, and the number of its entries that have not ended."""

    receivers: set[str | None] = field(default_factory=set)
    count: int = 1


class QueuedMessage(Struct, eq=False):
    """A queued message. Messages with the same ``chain`` are delivered in order."""

    message: Message
    chain: Chain
    on_delivered: Callable[[], None]
    queued_at: float
    is_delivered: bool = False  # to some recipients at least
    may_overtake: bool = False  # the job's oldest report in the backlog was tried first, in vain
    met_local_fault: bool = False  # a try has failed at an import, or at a limit of processes, threads, files or memory
    is_closing: bool = False  # it only closes the job's incident in a paging service
    rest: Notifier | None = None  # sends it to only the recipients who still lack it
    copies: _Copies = field(default_factory=_Copies)
    audience: Audience = Audience.ALL
    is_superseded: Callable[[], bool] = lambda: False  # another destination has it, so the backlog drops it

    @property
    def is_alert(self) -> bool:
        return isinstance(self.message, Report) and self.message.alert is not None

    @property
    def is_node_problem(self) -> bool:
        """Whether the message reports a problem of the nodes, or the recovery from one."""
        return isinstance(self.message, HealthChange | QuorumLoss)

    @property
    def is_kept(self) -> bool:
        """Whether only the backlog resends it after a temporary error."""
        if self.audience is Audience.PAGERS:
            return True  # The delivery of its group would count for it too.
        if self.is_node_problem:
            return True  # No reminder follows.
        # ``AlertSender`` resends an alert only until its first receiver has it.
        is_owed = self.is_closing or self.rest is not None or (self.chain.receiver is not None and self.is_alert)
        return is_owed or self.met_local_fault or _as_failure_report(self.message) is not None

    @property
    def lifetime(self) -> Seconds:
        """How long the backlog tries it, from when it was queued."""
        if self.is_kept:
            return KEEP_TRYING
        return KEEP_TRYING_ALERT if self.is_alert else 0.0

    def may_retry(self, now: float) -> bool:
        return now < self.queued_at + self.lifetime

    @property
    def backlog_key(self) -> str:
        if self.audience is Audience.PAGERS and self.chain.receiver is None:
            return f"page {self.chain.subject}"  # The same alert for the section's chats must not replace it.
        return f"{'alert' if self.is_alert else 'report'} {self.chain.subject}"


class _Target(Struct, eq=False):
    """One reporter section and its queue. ``settings`` is the error if the section cannot be parsed."""

    key: tuple[str, str]
    provided: Provided[NotifierBackend]
    settings: object
    address: SecretSource | None
    section: Mapping[str, Json]
    receiver: str | None
    queue: deque[QueuedMessage] = field(default_factory=deque)
    backlog: Backlog[QueuedMessage] = field(default_factory=Backlog)
    wake: anyio.Event = field(default_factory=anyio.Event)
    notifier: Notifier | None = None
    allowed: Mapping[str, Json] | None = None  # what the host of a section with `BOUND_KEY` may get

    @property
    def name(self) -> str:
        return self.key[0]


@define(kw_only=True, eq=False, repr=False, slots=False)
class MessageDeliverer:
    """Keeps a queue and a task for each target, and calls the notifiers."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _notifiers: Mapping[str, Provided[NotifierBackend]]
    _sections: SectionParser
    _make: MakeNotifier
    _mask: Callable[[Message, str], Awaitable[str]]  # for a notifier's error
    _host: Host
    _observers: Observers
    _is_held: Callable[[Message], bool]  # The backlog does not try such a message now.

    def __attrs_post_init__(self) -> None:
        self._clock = self._host.clock
        self._rng = self._host.rng
        self._log = self._host.log
        self._targets: dict[tuple[str, str], _Target] = {}
        self._chains: dict[Chain, deque[QueuedMessage]] = {}
        self._idle = anyio.Event()
        self._is_finishing = False
        self._undelivered = FailedDeliveryLog()
        self.counts: dict[str, NotifierCounts] = {name: NotifierCounts() for name in self._notifiers}

    @property
    def undelivered(self) -> tuple[UndeliveredReport, ...]:
        """The messages that have failed lately or are still being tried, latest first."""
        return self._undelivered.list_current(self._clock.now().boot)

    def add(self, entry: QueuedMessage, section: Mapping[str, Json]) -> None:
        """Queue a message for one section of its reporter."""
        self._enqueue(self._open_target(entry.chain.reporter, section), entry)

    def has_queued(self, subject: str) -> bool:
        """Return True until each message of this subject has been delivered, given up or moved to a backlog."""
        return any(chain.subject == subject for chain in self._chains)

    async def finish(self) -> None:
        """Deliver queued messages for at most ``SHUTDOWN_GRACE`` at shutdown, then drop the rest."""
        # Let the bus subscriber queue the last events first.
        await anyio.lowlevel.checkpoint()
        self._is_finishing = True
        for target in self._targets.values():
            target.backlog.hurry(self._clock.now().boot)
            target.wake.set()
        with anyio.move_on_after(SHUTDOWN_GRACE):
            while self._targets:
                self._idle = anyio.Event()
                await self._idle.wait()
        for target in tuple(self._targets.values()):
            for entry in tuple(target.queue):
                self._drop(target, entry, "the daemon is stopping")
        for (_, name, _), chain in self._chains.items():
            for entry in chain:
                self.counts[name].failed += 1
                self._log.warning(
                    "%s: %s may not have been notified: the daemon is stopping", describe_message(entry.message), name
                )

    # -- queues --------------------------------------------------------------------------------------------------------

    def _open_target(self, name: str, section: Mapping[str, Json], receiver: str | None = None) -> _Target:
        """Return the target of a section or of one of its receivers, and start it if needed."""
        key = name, identify_section(name, section)[1] + (receiver or "")
        if key not in self._targets:
            secrets = (section[word] for word in ADDRESS_KEYS if isinstance(section.get(word), Mapping))
            address = next((SecretSource.of(secret) for secret in secrets), None)
            self._targets[key] = _Target(
                key, self._notifiers[name], self._sections.parse(name, section), address, section, receiver
            )
            self._tasks.start_soon(self._work, self._targets[key])
        return self._targets[key]

    def _enqueue(self, target: _Target, entry: QueuedMessage) -> None:
        if len(target.queue) >= QUEUE_LIMIT:
            self._end(target.queue[0])
            self._drop(target, target.queue[0], f"{QUEUE_LIMIT} others are queued")
        if isinstance(report := entry.message, Report):
            waiting = (other.message.record for other in target.queue if isinstance(other.message, Report))
            entry.message = replace(report, record=fit_into_queue(report.record, waiting))
        entry.chain = Chain(entry.chain.subject, target.name, target.receiver)
        target.queue.append(entry)
        self._chains.setdefault(entry.chain, deque()).append(entry)
        target.wake.set()

    def _drop(self, target: _Target, entry: QueuedMessage, why: str) -> None:
        target.queue.remove(entry)
        self._mark_done(entry)
        counts = self.counts[target.name]
        subject = describe_message(entry.message)
        counts.dropped += 1
        self._show_failure(target, entry, f"it was dropped, because {why}", is_retrying=False)
        self._log.warning("%s: %s was not notified, %s (%d dropped)", subject, target.name, why, counts.dropped)

    def _mark_done(self, entry: QueuedMessage) -> None:
        chain = self._chains[entry.chain]
        chain.remove(entry)
        if not chain:
            del self._chains[entry.chain]
        for target in self._targets.values():
            target.wake.set()

    # -- deliveries ---------------------------------------------------------------------------------------------------

    async def _work(self, target: _Target) -> None:
        """Deliver a target's queue, then discard the target. A reload therefore has no notifier to replace."""
        try:
            while True:
                entry = next((queued for queued in target.queue if self._chains[queued.chain][0] is queued), None)
                if entry is not None:
                    await self._send_next(target, entry)
                    continue
                due, late = target.backlog.find_next()
                now = self._clock.now().boot
                if late is not None and due <= now:
                    await self._send_again(target, late)
                elif target.queue or (late is not None and not self._is_finishing):
                    with anyio.move_on_after(due - now):
                        await target.wake.wait()
                    target.wake = anyio.Event()
                else:
                    return
        finally:
            del self._targets[target.key]
            self._idle.set()

    async def _send_next(self, target: _Target, entry: QueuedMessage) -> None:
        """Deliver a queued message. The job's backlog is tried first, which keeps the order if the receiver is back."""
        key = entry.backlog_key
        for replaced in _list_replaced(target.backlog, entry):
            target.backlog.remove_oldest(replaced, self._clock.now().boot)
        if not entry.may_overtake and (older := target.backlog.get_oldest(key)) is not None:
            entry.may_overtake = not await self._send_again(target, older)
            return
        target.queue.remove(entry)
        # An incident opens and closes only in order, and so does a problem of the nodes.
        waiting = target.backlog.list_waiting(key)
        needs_order = entry.is_node_problem or any(each.is_closing for each in (entry, *waiting))
        must_wait = bool(waiting) and needs_order
        try:
            reason, is_temporary = (None, True) if must_wait else await self._deliver(target, entry, ATTEMPTS)
        finally:
            self._mark_done(entry)
        report = entry.message
        is_retrying = must_wait or (is_temporary and entry.may_retry(self._clock.now().boot))
        if reason is not None:
            self.counts[target.name].failed += 1
            self._log.error("%s: %s could not be told: %s", describe_message(entry.message), target.name, reason)
            self._show_failure(target, entry, reason, is_retrying=is_retrying)
        if is_retrying:
            period = f"for {KEEP_TRYING / 3600:g} h" if entry.is_kept else "again"
            self._log.info("%s: %s is tried %s", describe_message(report), target.name, period)
            if isinstance(report, Report):
                entry.message = replace(report, record=shorten_output(report.record))
            if (evicted := target.backlog.add(key, entry, self._clock.now().boot)) is not None:
                self._give_up(target, evicted, f"{LIMIT} others wait for the receiver")
        else:
            self._end(entry)

    async def _send_again(self, target: _Target, entry: QueuedMessage) -> bool:
        """Resend a report from the backlog once. Return True if it has left the backlog."""
        job = entry.backlog_key
        if entry.is_superseded():
            target.backlog.remove_oldest(job, self._clock.now().boot)
            self._give_up(target, entry, "it has failed, and another destination has been told")
            return True
        if self._is_held(entry.message):
            target.backlog.postpone(job, self._clock.now().boot)
            return False
        if not entry.is_delivered and await self._reroute(target, entry):
            target.backlog.remove_oldest(job, self._clock.now().boot)
            return True
        reason, is_temporary = await self._deliver(target, entry, 1)
        now = self._clock.now().boot
        if is_temporary and entry.may_retry(now):
            target.backlog.postpone(job, now)
            self._show_failure(target, entry, str(reason), is_retrying=True)
            return False
        target.backlog.remove_oldest(job, now)
        if reason is None:
            self._log.info("%s: %s was told after all", describe_message(entry.message), target.name)
            self._end(entry)
        elif entry.is_kept:
            self._give_up(target, entry, reason)
        else:
            self._show_failure(target, entry, reason, is_retrying=False)  # The alert's incident sends it anew.
        return True

    async def _reroute(self, target: _Target, entry: QueuedMessage) -> bool:
        """Queue a message anew, if a reload has changed its section or its receiver is gone. Return True if so."""
        section = target.section
        report = _as_failure_report(entry.message)
        if report is not None and (job := self._loaded.jobs.get(report.job.name)) is not None:
            section = self._sections.select(get_sections(job, report.event)).get(target.name, section)
            if target.section.get(MASK_KEY) is False and section.get(MASK_KEY) is not False:
                entry.message = replace(report, record=discard_output(report.record))
        if section == target.section and not await self._is_gone(target):
            return False
        entry.copies.receivers.discard(target.receiver)
        entry.rest = None
        self._undelivered.clear(_find_route(entry), target.key)
        self._enqueue(self._open_target(target.name, section), entry)
        return True

    async def _is_gone(self, target: _Target) -> bool:
        notifier = target.notifier
        is_gone = False
        if target.receiver is not None and isinstance(notifier, HasReceivers):
            # The delivery reports a failure of the notifier.
            with suppress(Exception), anyio.move_on_after(SEND_TIMEOUT):
                is_gone = target.receiver not in await notifier.list_receivers()
        return is_gone

    def _give_up(self, target: _Target, entry: QueuedMessage, why: str) -> None:
        self._log.error("%s: %s is not tried again: %s", describe_message(entry.message), target.name, why)
        self._show_failure(target, entry, why, is_retrying=False)
        self._end(entry)

    def _show_failure(self, target: _Target, entry: QueuedMessage, why: str, *, is_retrying: bool) -> None:
        error = why[:MAX_SHOWN_ERROR]
        now = self._clock.now().boot
        self._undelivered.add(_find_route(entry), target.key, error, now, is_retrying=is_retrying)

    def _end(self, entry: QueuedMessage) -> None:
        entry.copies.count -= 1
        if not entry.copies.count and (report := _as_failure_report(entry.message)) is not None:
            self._observers.notify(RunObserver.on_delivery_ended, report, entry.chain.reporter)

    async def _is_off(self, target: _Target) -> bool:
        """Return True if the target's address is empty. The notifier reports an address that cannot be read."""
        with suppress(InvalidSettings):
            return target.address is not None and await target.address.reveal_optional(self._host) is None
        return False

    async def _deliver(self, target: _Target, entry: QueuedMessage, attempts: int) -> tuple[str | None, bool]:
        """Send a message. Return the error (None on success), and whether a later try may succeed."""
        if await self._is_off(target):
            if not entry.is_node_problem:  # Such a message may have another destination.
                entry.on_delivered()
            self._undelivered.clear(_find_route(entry), target.key)
            return None, False
        try:
            notifier = await self._create_notifier(target)
            deadline = notifier.longest_send + TIMEOUT_MARGIN if isinstance(notifier, HasSendTimeout) else SEND_TIMEOUT
        except Exception as error:  # noqa: BLE001 - the factory and its notifier come from a plugin
            is_temporary = isinstance(error, FactoryError | TimeoutError | UnreadableSecret) or is_local_fault(error)
            entry.met_local_fault |= is_temporary
            return await self._explain(entry, error), is_temporary
        attempt = 1
        is_copied = isinstance(notifier, HasReceivers) and target.receiver is None
        while True:
            reason, pause = await self._send_once(
                partial(self._send, target, notifier, entry), entry, deadline, attempt
            )
            if reason is None:
                if not (is_copied or entry.is_closing):  # Each copy counts when its own receiver has it.
                    self.counts[target.name].sent += 1
                self._undelivered.clear(_find_route(entry), target.key)
            if pause is None or pause == math.inf or attempt == attempts:
                lacks_recipients = entry.rest is not None or not entry.is_delivered
                return reason, pause is not None and lacks_recipients
            subject = describe_message(entry.message)
            self._log.info("%s: %s: %s; retrying in %.1f s", subject, target.name, reason, pause)
            self._show_failure(target, entry, str(reason), is_retrying=True)
            await self._clock.sleep(pause)
            attempt += 1

    async def _create_notifier(self, target: _Target) -> Notifier:
        """Return the target's notifier, and create it at first use."""
        if isinstance(target.settings, Exception) and is_local_fault(target.settings):
            target.settings = self._sections.parse(target.name, target.section)
        if isinstance(target.settings, Exception):
            raise target.settings.with_traceback(None)
        if BOUND_KEY in target.section:
            await self._follow_host(target)
        if target.notifier is None:
            # A notifier is created in a thread, because its imports could block the event loop.
            make = partial(self._make, target.provided, target.settings, self._host)
            target.notifier = await self._host.threads.run(make, timeout=CREATE_TIMEOUT, lane="notify")
        return target.notifier

    async def _follow_host(self, target: _Target) -> None:
        """Give the target the settings for its present host. A secret address can change between two messages."""
        allowed = await prepare_to_send(target.section, self._host)
        if allowed != target.allowed:
            target.settings = parse_to_send(target.provided.descriptor, allowed)
            target.allowed, target.notifier = allowed, None

    async def _send(self, target: _Target, notifier: Notifier, entry: QueuedMessage) -> None:
        if entry.rest is not None or not isinstance(notifier, HasReceivers):
            await (entry.rest or notifier).send(entry.message)
        elif target.receiver is not None and entry.is_closing:
            await cast(ClosesIncidents, notifier).close_incident(target.receiver, entry.message)
        elif target.receiver is not None:
            await notifier.send_to(target.receiver, entry.message)
        else:
            await self._copy_to_receivers(target, notifier, entry)
            return
        entry.on_delivered()

    async def _copy_to_receivers(self, target: _Target, notifier: HasReceivers, entry: QueuedMessage) -> None:
        receivers = await notifier.list_receivers()
        copies = entry.copies
        chosen = [each for each in receivers if await entry.audience.includes(notifier, each)]
        if entry.audience is Audience.PAGERS and len(chosen) < len(receivers):
            entry.on_delivered = lambda: None  # The alert stays undelivered until a chat has its group.
        for receiver in chosen:
            if receiver not in copies.receivers:
                copies.receivers.add(receiver)
                copies.count += 1
                own = self._open_target(target.name, target.section, receiver)
                own.notifier = own.notifier or notifier
                self._enqueue(own, structs.replace(entry, may_overtake=False))

    async def _send_once(
        self, send: Callable[[], Awaitable[None]], entry: QueuedMessage, deadline: Seconds, attempt: int
    ) -> tuple[str | None, Seconds | None]:
        """Send once. Return the error (None on success) and the delay before a retry (None for no retry).

        The delay after a timeout is infinite: only the backlog tries again, so that the queue is not blocked.
        """
        backoff = RETRY_DELAY * 4 ** (attempt - 1) * (0.75 + self._rng.random() / 2)
        with anyio.move_on_after(deadline) as limit:
            try:
                await send()
                return None, None
            except Exception as error:  # noqa: BLE001 - a notifier comes from a plugin
                pause = self._note_failure(entry, error, backoff)
                return await self._explain(entry, error), pause
        assert limit.cancelled_caught
        return f"timed out after {deadline:g} s", math.inf

    async def _explain(self, entry: QueuedMessage, error: Exception) -> str:
        """Return the reason of a failure, which the API shows too. The place of a bug goes only to the log."""
        described = describe_error(error)
        if described.place is not None:
            self._log.error("%s: %s", describe_message(entry.message), described)
        return await self._mask(entry.message, described.summary)

    def _note_failure(self, entry: QueuedMessage, error: Exception, backoff: Seconds) -> Seconds | None:
        """Record what a failed try has shown. Return the delay before the next one, or None if there is none."""
        may_pass = isinstance(error, OSError | UnreadableSecret)
        refusal = error if isinstance(error, NotDelivered) else NotDelivered("", retry=may_pass)
        is_local = is_local_fault(error) or (refusal.retry and is_out_of_files(self._host.fs))
        entry.met_local_fault |= is_local
        entry.rest = refusal.rest or entry.rest
        if refusal.partial:
            entry.is_delivered = True
            entry.on_delivered()
        if refusal.retry or (is_local and not refusal.partial):
            return backoff if refusal.after is None else min(max(refusal.after, backoff), MAX_RETRY_DELAY)
        return None


def _as_failure_report(message: Message) -> Report | None:
    """Return the message if it is for a failure hook or ``onLate``. ``AlertSender`` resends alerts itself."""
    if isinstance(message, Report) and message.alert is None and message.event in PROBLEM_EVENTS:
        return message
    return None


def _list_replaced(backlog: Backlog[QueuedMessage], entry: QueuedMessage) -> list[str]:
    """Return the keys of the alerts in a backlog that a newer alert replaces, because it has all their jobs."""
    if not isinstance(newer := entry.message, Report) or newer.alert is None:
        return []
    if newer.group is None:
        return [entry.backlog_key] if backlog.list_waiting(entry.backlog_key) else []
    jobs = set(list_jobs(newer))
    keys = []
    for older in backlog:
        is_for_chat = older.is_alert and older.audience is not Audience.PAGERS
        if is_for_chat and jobs.issuperset(list_jobs(cast(Report, older.message))):
            keys.append(older.backlog_key)
    return keys


def _find_route(entry: QueuedMessage) -> ReportRoute:
    message = entry.message
    return ReportRoute(
        message.job.name if isinstance(message, Report) else None, name_event(message), entry.chain.reporter
    )
