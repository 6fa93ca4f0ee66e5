"""Records which deferred @reboot jobs have run in a cluster with a lease backend."""

from collections.abc import Callable

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, StoreUnavailable
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.lease_store import RebootMarks
lazy from cronstable.plugin.contract.host import Host

MARKS_CACHE_TTL: Seconds = 60.0
"""Seconds for which @reboot marks read from the store are cached."""
MARKS_RETRY_DELAY: Seconds = 1.0


class MemoryRebootMarks:
    """In-memory @reboot marks, for stores that keep none. They are reset when the job-set id changes."""

    def __init__(self, job_set_id: Callable[[], str]) -> None:
        self._job_set_id = job_set_id
        self._scope = ""
        self._jobs: set[str] = set()

    def has_run(self, job: str) -> bool | None:
        """Return True if this process ran ``job`` under the current job-set id."""
        return self._scope == self._job_set_id() and job in self._jobs

    async def mark(self, grant: Grant, job: str) -> bool:
        """Record a run of ``job``. Return False if one was already recorded."""
        scope = self._job_set_id()
        if scope != self._scope:
            self._scope = scope
            self._jobs = set()
        if job in self._jobs:
            return False
        self._jobs.add(job)
        return True


class ClusterRebootMarks:
    """The @reboot marks in the store, cached for one term and job-set id."""

    def __init__(self, marks: RebootMarks, job_set_id: Callable[[], str], host: Host, timeout: Seconds) -> None:
        self._marks = marks
        self._job_set_id = job_set_id
        self._host = host
        self._timeout = timeout
        self._cached: frozenset[str] | None = None
        self._scope: tuple[str, int | None] = ("", None)
        self._next_read = 0.0
        self._unanswered: dict[tuple[str, str], str] = {}

    def has_run(self, job: str) -> bool | None:
        """Return whether ``job`` has run, or None if the marks of the current job set have not been read.

        A mark whose write from this process went unanswered counts as not run.
        """
        scope = self._job_set_id()
        if self._cached is None or self._scope[0] != scope:
            return None
        return job in self._cached and (scope, job) not in self._unanswered

    def is_read_due(self, grant: Grant | None, boot: float) -> bool:
        """Return True if the marks must be read now. A new term or job-set id also clears the cache."""
        scope = (self._job_set_id(), grant.fence if grant is not None else None)
        if scope != self._scope:
            lost_term_only = scope[0] == self._scope[0] and scope[1] is None
            if not lost_term_only:
                self._cached = None
            self._scope = scope
            self._next_read = boot
        return boot >= self._next_read

    async def read(self) -> str | None:
        """Read the marks from the store. Return an error message on failure, otherwise None."""
        scope = self._scope[0]
        failure: str | None = f"no answer within {self._timeout:g} s"
        with anyio.move_on_after(self._timeout):
            try:
                self._cached = await self._marks.reboot_marks(scope)
                failure = None
            except StoreUnavailable as error:
                failure = str(error)
            except Exception as error:  # noqa: BLE001 - a store's bug must not end the election
                failure = str(describe_bug(error))
        self._next_read = self._host.clock.now().boot + (MARKS_CACHE_TTL if failure is None else MARKS_RETRY_DELAY)
        return failure

    async def mark(self, grant: Grant, job: str) -> bool:
        """Create the mark for ``job`` and return True on success.

        A retry reuses the nonce to recognise its own mark.
        """
        key = (self._job_set_id(), job)
        nonce = self._unanswered.setdefault(key, self._host.ids.token(8))
        with anyio.move_on_after(self._timeout):
            try:
                created = await self._marks.mark_reboot(grant, key[0], job, nonce=nonce)
            except StoreUnavailable as error:
                self._host.log.warning("cluster: the @reboot mark of %s is not recorded yet: %s", job, error)
                return False
            except Exception as error:
                self._host.log.error("cluster: a bug in the store's @reboot marks", exc_info=error)
                return False
            del self._unanswered[key]
            if self._cached is not None:
                self._cached |= {job}
            return created
        self._host.log.warning("cluster: the @reboot mark of %s got no answer", job)
        return False
