"""Decides when a job's failures cause an alert, a reminder or a recovery message."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, Literal

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.decision import STUCK
from cronstable.model.job import JobOptions, Json
from cronstable.model.job_state import add_failed_time, count_failed, is_tolerated
from cronstable.model.policies import AlertPolicy
from cronstable.model.runs import RunRecord, Trigger

RESEND_DELAY: Final[Seconds] = 300.0
"""How long a message may stay undelivered before it is sent again. The delay doubles each time."""
MAX_RESENDS: Final = 8
LOST_AFTER: Final[Seconds] = 15.0
"""How long after the time of its group another daemon takes an undelivered message over."""
CLOCK_MARGIN: Final[Seconds] = 2.0
"""How far the clock of the node that takes an ``unmute`` may be ahead, without a second message after the mute."""
ALERT: Final = "alert"
GAPS_KEPT: Final = 8
"""How many of its latest rows of missed runs an incident remembers."""


class Page(Struct, frozen=True):
    """An incident in a paging service. The ``hook``, or ``alert``, has opened it under the name ``job``."""

    job: str
    hook: str


class Incident(Struct, frozen=True, rename="camel"):
    """A job's streak of failures, as stored. Times are wall times.

    ``run``: the history row of the latest run. ``kind``: the latest message's type, or None before the first.
    ``undelivered``: the reporters that have not confirmed that message. ``messages``: the number of messages so far.
    With a ``kind`` and no ``messages``, a mute has suppressed the first message.
    ``gaps``: the first time, the reason and the count of the latest rows of missed runs, to recognise a repeated one.
    ``failed_time``: which success ends the streak. See ``covers``.
    ``waits_for_repair``: a success has ended the streak, but occurrences are still undone.
    ``retries``: how many runs of the ``streak`` were further attempts at an occurrence.
    ``waits_until``: by reporter, the time of the group that the latest message has joined.
    ``missed``: how many of the streak's occurrences were missed.
    ``destinations``: by hook, or for ``alert``, the hash of its reporters. See ``destinations.py``.
    ``pages``: the pages that the incident has to close. An alert lists only those under former names of its job.
    ``breaches``: by ``sla`` check, when its breach was first seen. Only the incident of a job's hooks has them.
    ``suppressed``: the hooks whose reports a mute has suppressed. They are in that incident too, stored as ``held``.
    """

    job: str
    run: Mapping[str, Any]
    since: float
    changed_at: float
    last_success_at: float | None = None
    streak: int = 0
    kind: Literal["failing", "reminder", "recovered"] | None = None
    messages: int = 0
    sent_at: float = 0.0
    resends: int = 0
    undelivered: tuple[str, ...] = ()
    gaps: tuple[tuple[int | None, str | None, int], ...] = ()
    failed_time: int | None = None
    waits_for_repair: bool = False
    retries: int = 0
    waits_until: Mapping[str, float] = field(default_factory=dict)
    missed: int = 0
    destinations: Mapping[str, str] = field(default_factory=dict)
    pages: tuple[Page, ...] = ()
    breaches: Mapping[str, float] = field(default_factory=dict)
    suppressed: tuple[str, ...] = field(default=(), name="held")

    @property
    def occurrences(self) -> int:
        """The occurrences and manual runs of the streak."""
        return self.streak - self.retries

    @property
    def is_failing(self) -> bool:
        """True until a success ends the streak."""
        return self.kind != "recovered" and not self.waits_for_repair

    @property
    def is_open(self) -> bool:
        """True if the job is failing, or has occurrences that wait for a repair."""
        return self.kind != "recovered" or self.waits_for_repair

    @property
    def closed(self) -> bool:
        """True if the job has recovered and no message is left to deliver."""
        return not self.is_open and (not self.undelivered or self.resends >= MAX_RESENDS)

    @property
    def transmission(self) -> tuple[float, int, int]:
        """A value that changes whenever a message is sent or resent."""
        return self.since, self.messages, self.resends


def add_failure(
    incident: Incident,
    run: Mapping[str, Json],
    options: JobOptions,
    policy: AlertPolicy,
    now: float,
    *,
    final: bool,
    known: int = 0,
) -> Incident:
    """Count a failed run, unless it is the one counted last. ``final`` means that no retry follows.

    ``known``: the failed occurrences in the history. Without a shared store, another node has counted some of them.
    """
    if any(run.get(key) != incident.run.get(key) for key in ("runId", "scheduledAt")):
        retries = incident.retries
        if incident.streak and run.get("attempt"):  # The first run of a streak always counts as an occurrence.
            retries += 1
        incident = replace(incident, run=run, streak=max(incident.streak + 1, known + retries), retries=retries)
    ended = incident.occurrences
    runs = 0
    if not final:
        # The pending retry also stands for the manual runs that have failed meanwhile.
        ended = min(ended, policy.after_failures) - 1
        runs = incident.streak
    if not incident.messages and not is_tolerated(options, ended, runs, policy.after_failures):
        return _send(replace(incident, kind="failing"), policy, now)
    return send_if_due(incident, policy, now)


def tell_failure_after_misses(incident: Incident, policy: AlertPolicy, now: float) -> Incident:
    """Send the final failure that was just counted, if the alert has told only of misses. It has another cause."""
    has_misses = any(reason != STUCK for _, reason, _ in incident.gaps)
    if policy.equates_misses or not has_misses or incident.missed < policy.after_failures:
        return incident
    is_first = incident.occurrences - incident.missed == policy.after_failures
    return _send(replace(incident, kind="failing"), policy, now) if is_first else incident


class MissedRow(Struct, frozen=True):
    """A row of missed runs, also as it is stored. This node has not seen ``new`` of its occurrences before."""

    record: RunRecord
    stored: Mapping[str, Json]
    new: int


def note_missed(incident: Incident, rows: Sequence[MissedRow]) -> Incident:
    """Count missed runs as failures that no retry follows, unless they are counted already. Send nothing."""
    for row in rows:
        record = row.record
        gap = (record.key.scheduled_at, record.skip_reason)
        counted = max((count for *known, count in incident.gaps if tuple(known) == gap), default=0)
        incident = note_failed_time(incident, record)
        new = min(row.new, record.occurrences - counted)
        if new <= 0:
            continue
        is_retry = record.missed and record.key.trigger is Trigger.RETRY and incident.streak > 0
        if is_retry:
            incident = replace(incident, retries=incident.retries + 1)
        else:
            incident = replace(incident, missed=incident.missed + new)
        gaps = (*incident.gaps, (*gap, record.occurrences))[-GAPS_KEPT:]
        incident = replace(incident, run=row.stored, streak=incident.streak + new, gaps=gaps)
    return incident


def add_missed(
    incident: Incident, rows: Sequence[MissedRow], options: JobOptions, policy: AlertPolicy, now: float
) -> Incident:
    """Count missed runs, and send one message for all the rows if one is due."""
    incident = note_missed(incident, rows)
    # A stuck run has one row, however many occurrences it blocks.
    is_stuck = not all(row.record.missed for row in rows)
    if not incident.messages and (
        is_stuck or not is_tolerated(options, incident.occurrences, 0, policy.after_failures)
    ):
        return _send(replace(incident, kind="failing"), policy, now)
    return send_if_due(incident, policy, now)


def recount(incident: Incident, failed: Sequence[RunRecord], latest: Mapping[str, Json]) -> Incident:
    """Take the streak from the history's ``failed`` rows. ``latest`` is the last of them, as it is stored."""
    for row in failed:
        incident = note_failed_time(incident, row)
    missed = sum(row.occurrences for row in failed if row.missed)
    return replace(incident, run=latest, streak=count_failed(failed, with_missed=True), retries=0, missed=missed)


def note_failed_time(incident: Incident, failed: RunRecord) -> Incident:
    """Have the streak wait for a success that covers this row too."""
    return replace(incident, failed_time=add_failed_time(incident.failed_time, failed))


def add_recovery(
    incident: Incident, run: Mapping[str, Any], policy: AlertPolicy, now: float, *, has_undone: bool
) -> Incident:
    """End the streak or the wait for a repair. A streak that caused no alert ends without a message."""
    is_owed = incident.kind is not None and has_undone
    if not (incident.messages or is_owed):
        return replace(incident, kind="recovered", run=run, waits_for_repair=False)
    return _send(replace(incident, kind="recovered", run=run, waits_for_repair=has_undone), policy, now)


def add_page(incident: Incident, page: Page) -> Incident:
    """Have the incident close this page at its end."""
    return incident if page in incident.pages else replace(incident, pages=(*incident.pages, page))


def remove_pages(incident: Incident, ended: Collection[Page]) -> Incident | None:
    """Return the incident of a job's hooks without these pages, or None if nothing is left of it."""
    pages = tuple(page for page in incident.pages if page not in ended)
    hooks = {page.hook for page in pages}
    destinations = {hook: digest for hook, digest in incident.destinations.items() if hook in hooks}
    return keep_if_needed(replace(incident, pages=pages, destinations=destinations))


def keep_if_needed(incident: Incident) -> Incident | None:
    """Return the incident of a job's hooks if it has a breach, a page or a suppressed report."""
    return incident if incident.breaches or incident.pages or incident.suppressed else None


def rename(incident: Incident, job: str, run: Mapping[str, Any], *, for_hooks: bool) -> Incident:
    """Give an incident to the job's new name. ``run`` is its row under that name."""
    if not for_hooks and incident.messages:
        incident = add_page(incident, Page(incident.job, ALERT))
    return replace(incident, job=job, run=run)


def merge_renamed(present: Incident | None, renamed: Incident) -> Incident:
    """Return one incident for a job that may have got a second one under its new name. The newer streak goes on."""
    if present is None or not present.is_open:
        return renamed
    if renamed.messages and not present.messages:
        return renamed  # Only this one has told of the failure, so it must send the recovery.
    for page in renamed.pages:
        present = add_page(present, page)
    suppressed = tuple(dict.fromkeys((*present.suppressed, *renamed.suppressed)))
    return replace(present, breaches={**present.breaches, **renamed.breaches}, suppressed=suppressed)


def send_if_due(incident: Incident, policy: AlertPolicy, now: float) -> Incident:
    """Send a reminder, or resend an undelivered message, if its time has come."""
    # A clock that was set back a long way must not silence the reminders.
    waited = abs(now - incident.sent_at)
    if incident.messages and incident.is_open and 0 < policy.repeat_after <= waited:
        return remind(incident, policy, now)
    delay = RESEND_DELAY * 2**incident.resends
    is_overdue = any(_measure_delay(incident, reporter, now) >= delay for reporter in incident.undelivered)
    if is_overdue and incident.resends < MAX_RESENDS:
        return replace(incident, resends=incident.resends + 1)
    return incident


def remind(incident: Incident, policy: AlertPolicy, now: float) -> Incident:
    """Send a reminder now, unless the incident has ended."""
    return _send(replace(incident, kind="reminder"), policy, now) if incident.is_open else incident


def suppress_message(before: Incident | None, after: Incident) -> Incident:
    """Return a muted job's changed incident without the message of that change. The end of an alert goes out."""
    if not after.is_open:
        return after
    if before is None or not before.is_open:
        return replace(after, messages=0, sent_at=0.0, resends=0, undelivered=(), waits_until={})
    if before.transmission == after.transmission:
        return after
    # A new streak takes the place of an incident that waits for a repair. It must still close that one's page.
    is_continued = after.kind is None and before.kind is not None
    return replace(
        after,
        kind="reminder" if is_continued else after.kind,
        messages=before.messages,
        sent_at=before.sent_at,
        resends=before.resends,
        undelivered=before.undelivered,
        waits_until=before.waits_until,
    )


def is_unreported(incident: Incident, unmuted_at: float) -> bool:
    """Return True if an open alert has sent nothing at all, or nothing since the end of its job's last mute."""
    if incident.kind is None or not incident.is_open:
        return False
    return not incident.messages or incident.sent_at + CLOCK_MARGIN < unmuted_at


def tell(incident: Incident, policy: AlertPolicy, now: float) -> Incident:
    """Send the first message of an open incident, or else a reminder."""
    if incident.messages or not incident.is_failing:
        return remind(incident, policy, now)
    return _send(replace(incident, kind="failing"), policy, now)


def resend_if_lost(incident: Incident, now: float) -> Incident:
    """Resend a message that another daemon has kept for a group, and has not delivered."""
    grouped = (reporter for reporter in incident.undelivered if reporter in incident.waits_until)
    is_lost = any(_measure_delay(incident, reporter, now) >= LOST_AFTER for reporter in grouped)
    return replace(incident, resends=1) if is_lost and not incident.resends else incident


def _measure_delay(incident: Incident, reporter: str, now: float) -> Seconds:
    """Return for how long a message has been due. The wait for its group does not count."""
    planned = incident.waits_until.get(reporter, incident.sent_at) - incident.sent_at
    return abs(now - incident.sent_at) - planned


def note_waits(incident: Incident, sent: Incident, waits_until: Mapping[str, float]) -> Incident:
    """Record that the message of ``sent`` waits for its groups, unless a newer message has replaced it."""
    return replace(incident, waits_until=waits_until) if incident.transmission == sent.transmission else incident


def confirm(incident: Incident, sent: Incident, reporter: str) -> Incident:
    """Record that ``reporter`` delivered the message of ``sent``, unless a newer message has replaced it."""
    if (incident.since, incident.messages) != (sent.since, sent.messages):
        return incident
    return replace(incident, undelivered=tuple(name for name in incident.undelivered if name != reporter))


def _send(incident: Incident, policy: AlertPolicy, now: float) -> Incident:
    return replace(
        incident,
        messages=incident.messages + 1,
        sent_at=now,
        resends=0,
        undelivered=tuple(policy.reporters),
        waits_until={},
    )
