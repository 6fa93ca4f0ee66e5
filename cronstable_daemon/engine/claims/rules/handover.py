"""Decides when handover notes are read and written, and which jobs they block."""

from collections.abc import Collection, Iterable, Mapping
from types import MappingProxyType
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.job import Job, Json
from cronstable.model.job_names import JobNames
from cronstable.model.policies import ConcurrencyPolicy
from cronstable_daemon.engine.claims.rules import handover_notes
from cronstable_daemon.engine.claims.rules.handover_notes import HandoverNote, NotesByToken, RunResult, observe

NOTE_POLL_INTERVAL: Final[Seconds] = 5.0
ACTIVE_NOTE_INTERVAL: Final[Seconds] = 1.0
FRESH_FOR: Final[Seconds] = 2.5 * ACTIVE_NOTE_INTERVAL
"""How long the change of a note shows that its runs are going on. The note is written and read once per interval."""


class Handover:
    """Tracks the handover notes that this process reads as leader and writes as former leader.

    ``token`` identifies this process in this election, ``former`` in its earlier elections. A process whose note is
    unchanged for ``ttl`` seconds counts as dead. All times are boot times.
    """

    def __init__(self, token: str, ttl: Seconds, former: Iterable[str] = (), names: JobNames | None = None) -> None:
        self.names = names or JobNames()
        self._token = token
        self.ttl = ttl
        self._own_tokens = frozenset((token, *former))
        self._notes: NotesByToken = {}
        self._term_began_at = 0.0
        self._read_at: float | None = None
        self._first_read_at = 0.0  # in this term
        self._changed_at: float | None = None
        self._cancel_requested_at: dict[str, float] = {}
        self._cancel: tuple[str, ...] = ()
        self._refreshed_at: float | None = None
        self._has_note = False
        self._blocking: frozenset[str] = frozenset()  # the `runs` of this process's note
        self._listed_at: dict[str, float] = {}  # by run id: when a note that lists the run as active last changed
        self._active: set[str] = set()  # run ids, from the notes last read
        self.results: dict[str, RunResult] = {}  # by run id, from the notes last read
        self.outbox: dict[str, Json] = {}  # by key, from the notes last read; None if finished

    def encode_note(
        self,
        nonce: str,
        runs: Mapping[str, str],
        cancel: tuple[str, ...] = (),
        spawned: tuple[str, ...] = (),
        active: tuple[str, ...] = (),
        results: Mapping[str, RunResult] = MappingProxyType({}),
        outbox: Mapping[str, Json] = MappingProxyType({}),
        pools: Mapping[str, tuple[str, ...]] = MappingProxyType({}),
        returned: tuple[str, ...] = (),
    ) -> bytes:
        """Return this process's encoded note, or empty bytes to remove the note if there is nothing to announce."""
        self._has_note = bool(runs or cancel or spawned or active or results or outbox or returned)
        self._blocking = frozenset(runs)
        note = HandoverNote(
            self._token, nonce, dict(runs), cancel, spawned, active, dict(results), dict(outbox), dict(pools), returned
        )
        return handover_notes.encode(note) if self._has_note else b""

    def is_quiet(self, boot: float) -> bool:
        """Return True if no live process, including this one, has a handover note."""
        return not (self._is_handover_active(boot) or self._has_note)

    def _is_handover_active(self, boot: float) -> bool:
        return bool(self._cancel) or any(boot < observed.since + self.ttl for observed in self._notes.values())

    def find_remote_runs(self, boot: float) -> Mapping[str, tuple[str, ...]]:
        """Return the run ids that live notes list, by their job's present name."""
        active: dict[str, tuple[str, ...]] = {}
        for note in self.list_live_notes(boot):
            for run_id, name in note.runs.items():
                job = self.names.get_present(name)
                active[job] = (*active.get(job, ()), run_id)
        return active

    def list_live_notes(self, boot: float) -> list[HandoverNote]:
        """Return the notes of the other processes that are alive."""
        return [observed.note for observed in self._notes.values() if boot < observed.since + self.ttl]

    # -- as leader

    def begin(self, boot: float) -> None:
        """Start a new term, in which the notes must be read again."""
        self._term_began_at = boot
        self._read_at = None
        self._cancel_requested_at.clear()

    @property
    def has_read_notes(self) -> bool:
        """Whether the notes were read in this term. Until then it is unknown which jobs they block."""
        return self._read_at is not None

    @property
    def is_settled(self) -> bool:
        """Whether the notes were read at least one ttl after the term began.

        By then, every former holder that is alive and can reach the store has reported the runs that it started.
        """
        return self._read_at is not None and self._read_at >= self._term_began_at + self.ttl

    def read_again(self, boot: float) -> None:
        """Have the notes read once more, because one is known to have changed by ``boot``."""
        self._changed_at = boot

    @property
    def is_outdated(self) -> bool:
        """True from a call of ``read_again`` until the notes have been read."""
        return self._changed_at is not None

    def is_read_due(self, boot: float, *, has_due_jobs: bool = False) -> bool:
        """Return True if the notes should be read now. A run that has just ended must not block the due jobs."""
        if self._read_at is None or self.is_outdated or (has_due_jobs and self.find_remote_runs(boot)):
            return True
        # Read once more as soon as former holders have had one ttl to report.
        report_deadline = self._term_began_at + self.ttl
        if self._read_at < report_deadline <= boot:
            return True
        is_active = bool(self._listed_at) or self._is_handover_active(boot)
        return boot >= self._read_at + (ACTIVE_NOTE_INTERVAL if is_active else NOTE_POLL_INTERVAL)

    def record_notes(self, stored: Iterable[bytes], asked: float, boot: float) -> tuple[str, ...] | None:
        """Record the notes from a read sent at ``asked``.

        Return the run ids that this leader's note must ask to end, or None if that note is up to date.
        """
        self._notes = observe(self._notes, stored, self._own_tokens, boot)
        if self._read_at is None:
            self._first_read_at = boot
        self._read_at = asked
        if self._changed_at is not None and self._changed_at <= asked:
            self._changed_at = None
        self.results = {run: end for observed in self._notes.values() for run, end in observed.note.results.items()}
        outbox = [entry for observed in self._notes.values() for entry in observed.note.outbox.items()]
        # Finished entries sort last, so they win over another note that still offers the same key.
        self.outbox = dict(sorted(outbox, key=lambda entry: entry[1] is None))
        self._active = {run for observed in self._notes.values() for run in observed.note.active}
        for observed in sorted(self._notes.values(), key=lambda observed: observed.since):
            self._listed_at.update(dict.fromkeys(observed.note.active, observed.since))
        remote_runs = self.find_remote_runs(boot)
        to_cancel = tuple(sorted(run for job in self._cancel_requested_at for run in remote_runs.get(job, ())))
        # A note left from before this term must be removed, because the leader knows its own runs.
        if to_cancel == self._cancel and (to_cancel or not self._has_note):
            return None
        self._cancel = to_cancel
        return to_cancel

    def has_listed(self, run_id: str) -> bool:
        """Return True if a note has listed the run as active."""
        return run_id in self._listed_at

    def is_kept(self, run_id: str) -> bool:
        """Return True if a live process still lists the run as active."""
        return run_id in self._active and not self.is_abandoned(run_id)

    def is_released(self, key: str) -> bool:
        """Return True if a note offers the outbox entry, and no process says that it works on it."""
        return key in self.outbox and key not in self._active

    def is_abandoned(self, run_id: str) -> bool:
        """Return True if no live process has listed the run for one ttl of this term."""
        since = max(self._term_began_at, self._listed_at.get(run_id, self._term_began_at))
        return self._read_at is not None and self._read_at >= since + self.ttl

    def forget_closed(self, open_runs: Collection[str]) -> None:
        """Stop tracking the listed runs that are not among ``open_runs``."""
        self._listed_at = {run: at for run, at in self._listed_at.items() if run in open_runs}

    def runs_elsewhere(self, job: str, boot: float) -> bool:
        """Return True if a live note lists a run of the job."""
        return job in self.find_remote_runs(boot)

    def is_blocked(self, job: Job, boot: float) -> bool:
        """Return True if a run on another node forces the current occurrence of ``job`` to be skipped."""
        policy = job.options.concurrency_policy
        if policy is ConcurrencyPolicy.REPLACE:
            return self.runs_elsewhere(job.name, boot) and not self.is_awaiting_cancel(job, boot)
        return policy is ConcurrencyPolicy.FORBID and self.runs_elsewhere(job.name, boot)

    def is_awaiting_refresh(self, job: Job, boot: float) -> bool:
        """Return True while a Forbid job is in a live note that has not just changed.

        Its writer may be dead, so an occurrence waits until the note changes or expires.
        """
        if job.options.concurrency_policy is not ConcurrencyPolicy.FORBID or not self.runs_elsewhere(job.name, boot):
            return False
        since = max(self._first_read_at, boot - FRESH_FOR)
        fresh_notes = (observed.note for observed in self._notes.values() if observed.since > since)
        confirmed_jobs = (self.names.get_present(name) for note in fresh_notes for name in note.runs.values())
        return job.name not in confirmed_jobs

    @property
    def started_runs(self) -> frozenset[str]:
        """The run ids that other processes report as started, including finished runs."""
        return frozenset(run for each in self._notes.values() for run in (*each.note.runs, *each.note.spawned))

    @property
    def returned_runs(self) -> frozenset[str]:
        """The run ids that other processes have returned. A note that is no longer refreshed still counts."""
        return frozenset(run for each in self._notes.values() for run in each.note.returned)

    def is_awaiting_cancel(self, job: Job, boot: float) -> bool:
        """Return True while a Replace job waits for its run on another node to end. The first call requests the end."""
        if job.options.concurrency_policy is not ConcurrencyPolicy.REPLACE or not self.runs_elsewhere(job.name, boot):
            self._cancel_requested_at.pop(job.name, None)
            return False
        since = self._cancel_requested_at.setdefault(job.name, boot)
        return boot < since + job.options.kill_timeout + self.ttl

    def has_changed(self, stored: Iterable[bytes], boot: float) -> bool:
        """Return True if the stored notes differ from those last read."""
        return observe(self._notes, stored, self._own_tokens, boot) != self._notes

    # -- as former leader

    @property
    def refresh_interval(self) -> Seconds:
        """Seconds between refreshes of this process's note."""
        return min(ACTIVE_NOTE_INTERVAL, self.ttl / 3)

    def lists_ended_run(self, active: Collection[str]) -> bool:
        """Return True if this process's note blocks a job for a run that is no longer among the ``active`` ones."""
        return any(run not in active for run in self._blocking)

    def begin_refresh_if_due(self, has_content: bool, boot: float) -> bool:
        """Return True if a former leader must write or remove its note now, and restart the refresh interval if so.

        ``has_content`` is True if it has a run, a claim, a result or an outbox entry to list.
        """
        if self._refreshed_at is not None and boot < self._refreshed_at + self.refresh_interval:
            return False
        if not self._has_note and not has_content:
            return False
        self._refreshed_at = boot
        return True

    def find_cancelled_runs(
        self, stored: Iterable[bytes], running: Mapping[str, Job], boot: float
    ) -> list[tuple[Job, str]]:
        """Record the stored notes and return the local runs that a successor asks to end."""
        self._notes = observe(self._notes, stored, self._own_tokens, boot)
        cancelled = {run for observed in self._notes.values() for run in observed.note.cancel}
        return [(job, run) for run, job in running.items() if run in cancelled]
