"""Chooses the reporters for each message about a run or a node. ``delivery.py`` then delivers the message.

``result_reporter.py`` resends the reports of a lost daemon, and ``incident_keeper.py`` resends alerts.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.fault_reporters import get_reporters, selects_event
from cronstable.config.loaded import LoadedConfig
from cronstable.config.report_sections import owns_mask_key
from cronstable.messages.group_text import list_jobs
from cronstable.messages.report_text import is_silent
from cronstable.model.config_faults import RELOAD_EVENTS
from cronstable.model.events import UndeliveredReport
from cronstable.model.hooks import FAILURE_EVENTS, PROBLEM_EVENTS, JobEvent
from cronstable.model.job import MASK_KEY, Job, Json, choose_hook_key
from cronstable.model.output import choose_output, discard_output
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, Message, QuorumLoss, Report
from cronstable.plugin.descriptors import NotifierBackend, Section
from cronstable.plugin.manager import Provided
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.reporting.audiences import Audience
from cronstable_daemon.engine.reporting.delivery import Chain, MakeNotifier, MessageDeliverer, QueuedMessage
from cronstable_daemon.engine.reporting.descriptions import name_event, name_page
from cronstable_daemon.engine.reporting.first_choice import send_to_first
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.rules.pages import OpenPages
from cronstable_daemon.engine.reporting.sections import SectionParser, get_sections


@define(kw_only=True, eq=False, repr=False, slots=False)
class ReportSender(RunObserver):
    """Queues each report for its reporters. Submitting a report neither blocks nor raises."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _notifiers: Mapping[str, Provided[NotifierBackend]]
    _make: MakeNotifier
    _mask: Callable[[Message, str], Awaitable[str]]  # for a notifier's error
    _host: Host
    _advisers: Advisers
    _observers: Observers
    _mutes: Mutes

    def __attrs_post_init__(self) -> None:
        self._clock = self._host.clock
        self._hostname = self._loaded.hostname
        self._sections = SectionParser(self._notifiers)
        self._deliverer = MessageDeliverer(
            tasks=self._tasks,
            loaded=self._loaded,
            notifiers=self._notifiers,
            sections=self._sections,
            make=self._make,
            mask=self._mask,
            host=self._host,
            observers=self._observers,
            is_held=self._is_held,
        )
        self.pages = OpenPages()
        self.has_late_page: Callable[[Job], bool] = lambda job: False
        """Says whether a breach keeps the job's page of ``onLate`` open. ``IncidentKeeper`` sets it."""
        self.suppress: Callable[[Job, str, Callable[[], None]], None] = lambda job, hook, on_stored: on_stored()
        """Stores that a mute has suppressed a hook's report. ``IncidentKeeper`` sets it."""
        self.counts = self._deliverer.counts

    def load(self) -> None:
        """Forget the parsed reporter sections, after a reload."""
        self._sections.clear()
        self.pages.forget(self._loaded.jobs)

    @property
    def undelivered(self) -> tuple[UndeliveredReport, ...]:
        """The messages that have failed lately or are still being tried, latest first."""
        return self._deliverer.undelivered

    def on_report(self, report: Report) -> None:
        """Queue a report for the reporters that the job configures for its event."""
        if (sections := get_sections(report.job, report.event)) and not is_silent(report):
            self.send_to(report, sections)
        if report.event == "onSuccess":
            self.close_incidents(report, self.pages.close(report.record))

    def has_pager(self, job: Job, events: Sequence[str] = FAILURE_EVENTS) -> bool:
        """Return True if one of these hooks has a reporter that closes incidents."""
        return bool(self._sections.list_pagers(job, events))

    def list_pagers(self, job: Job, hooks: Sequence[str]) -> dict[tuple[str, str], Mapping[str, Json]]:
        """Return the distinct sections of these hooks that close incidents. See ``identify_section`` for the keys."""
        return self._sections.list_pagers(job, hooks)

    def close_incidents(self, success: Report, events: Sequence[JobEvent]) -> None:
        """Queue the closing of the incidents that these hooks may have opened, unless an occurrence is undone."""
        if not events or self._advisers.undone.list_for_alert(success.job.name):
            return
        for key, section in self._sections.list_pagers(success.job, events).items():
            reporter, _ = key
            if self._is_kept_open(success.job, reporter, section):
                continue
            # The message of `onSuccess` closes the incident too.
            if is_silent(success) or key not in self._sections.list_pagers(success.job, ["onSuccess"]):
                self._close(success, reporter, section)

    def _is_kept_open(self, job: Job, reporter: str, section: Json | Mapping[str, Json]) -> bool:
        """Return True if a breach needs the job's page in this pager. All hooks of a job share one page there."""
        is_same = section == get_sections(job, "onLate").get(reporter)
        return is_same and self.has_late_page(job) and self._notifiers[reporter].descriptor.closes_incidents

    def close_page(self, end: Report, name: str, hooks: Sequence[str]) -> None:
        """Queue the closing of the incident that these hooks have opened while the job had this ``name``."""
        named = replace(end, job=replace(end.job, name=name))
        for (reporter, _), section in self._sections.list_pagers(end.job, hooks).items():
            self._close(named, reporter, section)

    def _close(self, end: Report, reporter: str, section: Mapping[str, Json]) -> None:
        report = replace(end, record=discard_output(end.record))
        chain = Chain(end.job.name, reporter)
        entry = QueuedMessage(report, chain, lambda: None, self._clock.now().boot, is_closing=True)
        self._deliverer.add(entry, section)

    def send_to_pagers(self, report: Report, hook: str) -> None:
        """Queue a message for those reporters of a hook that close incidents. The others expect no end."""
        for (reporter, _), section in self._sections.list_pagers(report.job, [hook]).items():
            self._submit(report, {reporter: dict(section)}, report.job.name)

    def list_reporters(self, report: Report) -> list[str]:
        """Return the names of the reporters that a report goes to."""
        return list(self._sections.select(get_sections(report.job, report.event)))

    def send_to(self, report: Report, reporters: Collection[str]) -> None:
        """Queue a report for some of its reporters. A mute leaves out those that tell a person of a problem."""
        suppressed = []
        if report.event in PROBLEM_EVENTS and self.is_muted(report.job.name):
            suppressed = [name for name in self.list_mutable(report.job, report.event) if name in reporters]
        sections = get_sections(report.job, report.event)
        to_send = {name: sections.get(name) for name in reporters if name not in suppressed}
        self._submit(report, to_send, report.job.name)
        if suppressed:
            self.suppress(report.job, report.event, partial(self._end_deliveries, report, suppressed))
        elif report.event in FAILURE_EVENTS and self.has_pager(report.job, [report.event]):
            self.pages.open(report.record, [report.event], is_own=True)

    def is_muted(self, job: str) -> bool:
        """Return True if a mute suppresses the job's messages now. ``job`` may be a former name."""
        return self._mutes.covers(job)

    def _is_held(self, message: Message) -> bool:
        """Return True if a maintenance window delays the next try of a message that its receiver did not take."""
        if not isinstance(message, Report):
            return self._mutes.covers_nodes
        return message.event in PROBLEM_EVENTS and all(map(self._mutes.is_in_window, list_jobs(message)))

    def list_mutable(self, job: Job, hook: str) -> list[str]:
        """Return the reporters of a hook that a mute suppresses."""
        names = self._sections.select(get_sections(job, hook))
        key = choose_hook_key(job.options, hook)
        return [name for name in names if key not in self._notifiers[name].descriptor.unmuted_hooks]

    def _end_deliveries(self, report: Report, reporters: Collection[str]) -> None:
        """Let the outbox drop a report that a mute has suppressed."""
        for name in reporters:
            self._observers.notify(RunObserver.on_delivery_ended, report, name)

    def send_alert(
        self,
        report: Report,
        sections: Mapping[str, Json],
        on_delivered: Callable[[str], None],
        audience: Audience = Audience.ALL,
    ) -> None:
        """Queue an alert. ``on_delivered`` receives the name of each reporter that has delivered it or is off."""
        subject = " ".join(list_jobs(report))
        report = replace(report, host=self._hostname)
        for name, section in sections.items():
            if report.event != "onSuccess" or not self._is_kept_open(report.job, name, section):
                self._submit(report, {name: section}, subject, on_delivered, audience)
            elif audience is not Audience.PAGERS:
                self._submit(report, {name: section}, subject, on_delivered, Audience.CHATS)

    def takes_groups(self, reporter: str, section: Json) -> bool:
        """Return True if the section is on, and its messages can show several alerts."""
        return self._sections.takes_groups(reporter, section)

    def announce(self, message: LeaderChange | QuorumLoss | HealthChange) -> None:
        """Queue a node's event for the reporters that have selected it."""
        event, config = name_event(message), self._loaded.config
        stops_jobs = isinstance(message, HealthChange) and message.stops_jobs
        if self._is_lone_follower_event(event):
            self._submit(message, config.shared_reporters, "")
        elif self._is_listed(event):
            self._submit(message, config.sections.get("notify", {}).get("report"), "")
        elif self.is_selected(event, stops_jobs=stops_jobs):
            self._submit(message, config.shared_reporters, "")

    async def announce_to_first(
        self, message: HealthChange, blocks: Sequence[Section], on_delivered: Callable[[], None]
    ) -> None:
        """Send a node's event through the first of these ``report`` blocks that delivers it."""
        choices = map(self._sections.select, blocks)  # Most blocks are never needed, so they are not parsed.
        await send_to_first(message, choices, on_delivered, self._deliverer, self._clock)

    def announce_to_owner(self, message: HealthChange, mailto: Json) -> None:
        """Queue a node's event for a section of ``mailto``, unless ``announce`` sends the event there."""
        goes_to_alert = not self._is_listed(message.event)
        if not (goes_to_alert and mailto == self._loaded.config.shared_reporters.get("mailto")):
            self._submit(message, {"mailto": mailto}, "")

    def is_selected(self, event: str, *, stops_jobs: bool = False) -> bool:
        """Return True if the event is sent. Failed reloads and stopped jobs go to ``notify``, or else to the alert."""
        if self._is_listed(event):
            return True
        if stops_jobs:
            is_left_to_alert = not self._is_listed("job_set_difference")
        else:
            is_left_to_alert = event in RELOAD_EVENTS and not self._is_listed("reload_failure")
        return is_left_to_alert and bool(self._loaded.config.shared_reporters)

    def _is_lone_follower_event(self, event: str) -> bool:
        """Return True if a node with ``neverLead`` has only the shared alert to tell that no node leads."""
        if not self._loaded.never_leads or "notify" in self._loaded.config.sections:
            return False
        return event in ("quorum_loss", "quorum_recovery")

    def _is_listed(self, event: str) -> bool:
        """Return True if ``notify`` takes the event."""
        notify = self._loaded.config.sections.get("notify", {})
        if "events" not in notify and not self._sections.select(get_reporters(notify)):
            return False  # Otherwise it would take messages from the alerts, and send them nowhere.
        return selects_event(notify, event)

    async def finish(self) -> None:
        """Deliver the queued messages for a short time at shutdown, then drop the rest."""
        await self._deliverer.finish()

    def _submit(
        self,
        message: Message,
        sections: Json | Mapping[str, Json],
        subject: str,
        on_delivered: Callable[[str], None] = lambda name: None,
        audience: Audience = Audience.ALL,
    ) -> None:
        """Queue a message for each section that is on. A section that is off counts as delivered at once."""
        if not isinstance(sections, Mapping):
            return
        selected = self._sections.select(sections)
        if selected and isinstance(message, Report):
            message = self.add_advice(message)
        for name, section in sections.items():
            if audience is Audience.PAGERS and not self._notifiers[name].descriptor.closes_incidents:
                continue
            if name in selected:
                own = self._choose_output(message, name, selected[name])
                confirm = partial(on_delivered, name)
                entry = QueuedMessage(own, Chain(subject, name), confirm, self._clock.now().boot, audience=audience)
                self._deliverer.add(entry, selected[name])
            elif isinstance(section, Mapping) and name in self._notifiers:
                on_delivered(name)

    def add_advice(self, report: Report) -> Report:
        """Return the report with its page, the jobs that it blocks, and this node."""
        config = self._loaded.config
        name = report.job.name
        base = config.sections.get("web", {}).get("publicUrl")
        url = f"{base.rstrip('/')}/#/{name_page(report)}" if isinstance(base, str) and base else None
        is_final = report.event == "onPermanentFailure" or (report.alert is not None and report.event == "onFailure")
        is_by_hand = report.record.key.nominal_time is None and report.record.key.started_by is not None
        blocked = config.rules.list_blocked(name) if is_final and not is_by_hand else ()
        return replace(report, url=url, blocked=blocked, node=self._loaded.node)

    def _choose_output(self, message: Message, name: str, section: Mapping[str, Json]) -> Message:
        is_masked = section.get(MASK_KEY) is not False or owns_mask_key(self._notifiers[name].descriptor)
        if isinstance(message, Report) and message.record.raw_output:
            return replace(message, record=choose_output(message.record, is_masked=is_masked))
        return message
