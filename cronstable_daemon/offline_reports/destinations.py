"""Lists the distinct destinations of a configuration, and builds their sample messages."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, get_args

from msgspec import Struct, field

from cronstable.config.report_sections import parse_notifier_settings
from cronstable.config.schema import fill_defaults
from cronstable.model.hooks import Alert, JobEvent, Lateness
from cronstable.model.job import MASK_KEY, Job, Json, get_alert_policy
from cronstable.model.printable import format_count
from cronstable.model.runs import Outcome, Resources, RunKey, RunRecord
from cronstable.plugin.contract.notifier import (
    SAMPLE_NAME,
    HealthChange,
    HealthEvent,
    LeaderChange,
    Message,
    QuorumLoss,
    Report,
)
from cronstable.plugin.descriptors import NotifierBackend, Section
from cronstable.plugin.manager import Provided
from cronstable_daemon.engine.reporting.descriptions import name_page
from cronstable_daemon.engine.reporting.group_contents import make_group

NOTE: Final = "this is a test from `cronstable test-alert`, and nothing has failed"
_BLOCKED: Final = (f"{SAMPLE_NAME}-child", f"{SAMPLE_NAME}-grandchild")
_GROUPED: Final = (f"{SAMPLE_NAME}-2", f"{SAMPLE_NAME}-3")
_NO_PUBLIC_URL: Final = "https://cronstable.example"
_JOB_KEYS: Final = ("alert", "onFailure", "onPermanentFailure", "onLate", "onSuccess")
"""The job keys that have reporters. A destination's sample is that of its first key."""
_NODE_PROBLEMS: Final[Mapping[str, HealthEvent | None]] = {
    "quorum_loss": "quorum_recovery",
    "state_store_failure": "state_store_recovery",
    "node_silence": "node_recovery",
    "job_set_difference": "job_set_recovery",
    "node_count_low": "node_count_recovery",
    "reload_failure": "reload_recovery",
    "store_rollback": None,
    "leader_change": None,
}
"""The events of nodes, with their ends."""
_WORDING: Final = {
    "mail": ("subject", "body", "html"),
    "mailto": ("subject", "body", "html"),
    "sentry": ("body", "extra", "fingerprint", "level"),
}
"""For the reporters that open no incidents, the keys that do not change where a message goes."""


class Destination(Struct):
    """A reporter's section. ``users`` has the jobs that use it, by key. ``notify`` is a key without jobs."""

    provided: Provided[NotifierBackend]
    section: Section
    users: dict[str, list[Job]] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The reporter's name."""
        return self.provided.descriptor.name

    def parse(self) -> object:
        """Return the settings for the reporter's factory, or None if the section has no recipient."""
        return parse_notifier_settings(self.provided.descriptor, self.section)

    def has_recipient(self) -> bool:
        """Return False for a section that is incomplete, such as one that only holds defaults."""
        try:
            return self.parse() is not None
        except Exception:  # noqa: BLE001 - validation skips a section with an empty address; sending names the problem
            return True

    def describe(self) -> str:
        """Return the reporter and its place, such as ``mail (onFailure of backup and 2 more jobs)``."""
        places = []
        for key, jobs in self.users.items():
            more = f" and {format_count(len(jobs) - 1, 'more job')}" if len(jobs) > 1 else ""
            places.append(f"{key} of {jobs[0].name}{more}" if jobs else key)
        return f"{self.name} ({'; '.join(places)})"

    @property
    def may_page(self) -> bool:
        """False if no message of this section can be a command to open or close an incident."""
        return self.name not in _WORDING and (self.name != "webhook" or "body" in self.section)


def list_destinations(
    jobs: Sequence[Job], notify: Section, notifiers: Mapping[str, Provided[NotifierBackend]]
) -> list[Destination]:
    """Return the sections that have a recipient, each once, in the order of the keys and the jobs."""
    found: dict[str, Destination] = {}
    for key, job, reporters in _list_report_blocks(jobs, notify):
        for name, section in reporters.items():
            if name in notifiers and isinstance(section, Mapping):
                identity = _identify(notifiers[name].descriptor, section)
                destination = found.setdefault(identity, Destination(notifiers[name], section))
                users = destination.users.setdefault(key, [])
                if job is not None:
                    users.append(job)
    return [each for each in found.values() if each.has_recipient()]


def _list_report_blocks(jobs: Sequence[Job], notify: Section) -> Iterator[tuple[str, Job | None, Section]]:
    for key in _JOB_KEYS:
        for job in jobs:
            hook = job.options.raw.get(key)
            if isinstance(hook, Mapping) and hook.get("enabled") is not False:
                yield key, job, _get_reporters(hook)
    if _list_node_events(notify):
        yield "notify", None, _get_reporters(notify)


def _get_reporters(hook: Section) -> Section:
    reporters = hook.get("report")
    return reporters if isinstance(reporters, Mapping) else {}


def _list_node_events(notify: Section) -> Sequence[Json]:
    events = notify.get("events")
    if isinstance(events, list):
        return events
    return [*_NODE_PROBLEMS, *filter(None, _NODE_PROBLEMS.values())]


def _identify(backend: NotifierBackend, section: Section) -> str:
    ignored = (MASK_KEY, *_WORDING.get(backend.name, ()))
    settings = fill_defaults(backend.schema or {}, section)
    keys = {key: value for key, value in settings.items() if key not in ignored}
    return json.dumps([backend.name, keys], sort_keys=True, default=str)


def _make_sample_job(job: Job) -> Job:
    """Rename a job, and give it a description and a tag if it has none."""
    options = job.options
    raw: dict[str, Json] = {
        **options.raw,
        "description": options.description or "A sample job.",
        "tags": [*options.tags] or ["test"],
    }
    raw.pop("onFailure", None)  # A reporter may leave out an alert about a run that this hook reports.
    return replace(job, name=SAMPLE_NAME, options=replace(options, raw=raw))


class SampleBuilder(Struct, frozen=True):
    """Builds sample messages. They have a name of their own, so they touch no incident of a real job or node.

    A sample sets every variable that its kind of message can have, so that it tests all parts of a template.
    """

    notify: Section
    public_url: str
    node: str
    hostname: str
    now: float
    run_id: str

    def build(self, destination: Destination) -> tuple[Message, Message | None]:
        """Return a sample, and the message that ends its problem. Both are kinds that the daemon sends there too."""
        key, jobs = next(iter(destination.users.items()))
        if not jobs:
            return self._build_node_events()
        job = _make_sample_job(jobs[0])
        if key == "alert":
            failing = Alert("failing", 1, self.now, last_success_at=self.now - 3600)
            sample = replace(self._build_report(job, "onFailure"), alert=failing)
            return sample, replace(self._build_report(job, "onSuccess"), alert=replace(failing, kind="recovered"))
        sample = self._build_report(job, next(event for event in get_args(JobEvent) if event == key))
        has_end = key != "onSuccess" and "onSuccess" in destination.users
        return sample, self._build_report(job, "onSuccess") if has_end else None

    def build_group(self, destination: Destination) -> Report | None:
        """Return a sample of a group, if an ``alert`` with groups has this destination."""
        policies = (get_alert_policy(job.options) for job in destination.users.get("alert", ()))
        if not any(policy and policy.longest_interval for policy in policies):
            return None
        first, _ = self.build(destination)
        assert isinstance(first, Report)
        others = [replace(first, job=replace(first.job, name=name), blocked=()) for name in _GROUPED]
        names = (SAMPLE_NAME, *_GROUPED)
        return self._add_url(make_group([first, *others], (), own=names, configured=names))

    def _build_report(self, job: Job, event: JobEvent) -> Report:
        output = f"{NOTE}\n"
        record = RunRecord(
            RunKey(self.run_id, job.name, int(self.now)),
            Outcome.SUCCESS,
            exit_code=0,
            started_at=self.now,
            finished_at=self.now,
            duration=0.0,
            stdout=output,
            stderr=output,
            resources=Resources(0.2, 0.1, 1 << 20),
            node=self.node,
            handle=SAMPLE_NAME,
        )
        if event != "onSuccess":
            record = replace(record, outcome=Outcome.FAILURE, exit_code=1, fail_reason=NOTE)
        facts = Lateness("lateAfter", 60.0, 61.0, self.now - 3600, self.now) if event == "onLate" else None
        blocked = () if event in ("onSuccess", "onLate") else _BLOCKED
        return self._add_url(Report(event, job, record, self.hostname, facts, blocked=blocked, node=self.node))

    def _add_url(self, report: Report) -> Report:
        return replace(report, url=f"{(self.public_url or _NO_PUBLIC_URL).rstrip('/')}/#/{name_page(report)}")

    def _build_node_events(self) -> tuple[Message, Message | None]:
        events = _list_node_events(self.notify)
        name = next((name for name in _NODE_PROBLEMS if name in events), events[0])
        end = _NODE_PROBLEMS.get(str(name))
        return self._build_node_event(name), self._build_node_event(end) if end in events else None

    def _build_node_event(self, name: Json) -> Message:
        for event in get_args(HealthEvent):
            if event == name:
                return HealthChange(event, SAMPLE_NAME, self.now, NOTE, self.hostname)
        if name == "quorum_loss":
            return QuorumLoss(SAMPLE_NAME, self.now, NOTE, self.hostname)
        return LeaderChange(SAMPLE_NAME, True, SAMPLE_NAME, self.now, NOTE, self.hostname)
