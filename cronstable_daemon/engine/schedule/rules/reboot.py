"""Runs an ``@reboot`` job once per host and boot, if the configuration has a ``state`` section.

A marker that names the boot is written before the run starts, so restarting the daemon does not repeat the run. A crash
between the two steps loses the run. The start of a container is a boot too, because it brings a new process 1.
"""

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Instant, Seconds
from cronstable.model.job import Json
from cronstable_daemon.model.decoding import decode_as

BOOT_ID_PATH: Final = "/proc/sys/kernel/random/boot_id"
"""The Linux file with a UUID that changes at each boot. All containers on a machine see the same value."""
MAX_BOOT_ID_LENGTH: Final = 64
INIT_STAT_PATH: Final = "/proc/1/stat"
"""The Linux file that describes process 1 of the machine or container. ``hidepid`` hides it from other users."""
TICKS_PER_SECOND: Final = 100
TRUSTED_AGE: Final[Seconds] = 600.0
"""How long after a boot its wall time can be computed. Later on, the clock may have been set meanwhile."""


def parse_boot_id(text: str | None) -> str | None:
    """Return the boot id in ``text``, or None if the text does not look like one."""
    found = (text or "").strip().lower()
    plausible = 8 <= len(found) <= MAX_BOOT_ID_LENGTH and all(c in "0123456789abcdef-" for c in found)
    return found if plausible else None


def parse_init_start(text: str) -> int | None:
    """Return the start time in the text of ``INIT_STAT_PATH``, or None if it has none."""
    # The program's name is in parentheses and can itself contain parentheses.
    fields = text.rpartition(")")[2].split()
    return int(fields[19]) if len(fields) > 19 and fields[19].isdecimal() else None


class Boot(Struct, frozen=True):
    """The kernel's boot id, and the start of process 1 in ticks since the kernel's boot, if that is known."""

    kernel: str
    init_start: int | None

    def has_marker(self, record: Mapping[str, Json], now: Instant) -> bool:
        """Return True if the marker was written during this boot. In doubt, the kernel's boot id decides."""
        if record.get("bootId") != self.kernel:
            return False
        if self.init_start is None:
            return True
        if "initStart" in record:
            return record["initStart"] == self.init_start
        # Markers of release 2.10 and older have only their wall time.
        age = now.boot - self.init_start / TICKS_PER_SECOND
        written_at = decode_as(float, record.get("at"))
        return written_at is None or age > TRUSTED_AGE or written_at >= now.wall - age


class Marker(Struct, frozen=True):
    """A record, written at wall time ``at``, that the job with this ``digest`` ran on ``host`` during ``boot``.

    An edit changes the digest, so a marker with another digest counts too.
    ``survived``: the previous daemon started the run, and it was still running.
    """

    host: str
    boot: Boot
    digest: str
    at: float
    survived: bool = False

    def encode(self) -> dict[str, Json]:
        """Return the record for the stream ``reboot/<job>``."""
        boot = self.boot
        found: dict[str, Json] = {"host": self.host, "bootId": boot.kernel, "jobDigest": self.digest, "at": self.at}
        if boot.init_start is not None:
            found["initStart"] = boot.init_start
        return found | {"survived": True} if self.survived else found


class CopiedStart(Struct, frozen=True, omit_defaults=True):
    """A job that had run by the wall time ``at``. The line of a crontab has a ``line_key`` in place of ``work``.

    ``job_set`` is empty if the job runs once for each boot, and not once for each job set.
    ``schedule`` is that of ``Work``. Release 3.0 leaves it out.
    """

    job: str
    work: str
    line_key: str
    job_set: str
    at: float
    schedule: str = ""


class CopiedStarts(Struct, frozen=True):
    """The @reboot jobs in a node's copy. They count only during the same ``boot``."""

    boot: Boot
    starts: tuple[CopiedStart, ...]


class RebootDecision(Enum):
    """A starting daemon's decision about an @reboot job."""

    RUN = "run"
    """Write the marker, then run."""
    RUN_UNMARKED = "run unmarked"
    """The marker cannot be checked or written. Run the job, at the risk of running it twice."""
    RAN = "ran"
    """The job already ran during this boot."""
    SURVIVES = "survives"
    """The previous daemon's run is still active. Write the marker and do not run."""
    UNKNOWN = "unknown"
    """The marker cannot be checked or written. Do not run the job."""


def decide_start(
    records: Iterable[Mapping[str, Json]] | None,
    *,
    host: str,
    boot: Boot | None,
    now: Instant,
    survives: bool,
    fail_closed: bool,
) -> RebootDecision:
    """Decide whether to run an @reboot job. A marker counts only if its host and boot match.

    ``records``: the job's markers, None if they could not be read. ``boot``: the current boot, if known.
    """
    if survives:
        return RebootDecision.SURVIVES
    if records is None or boot is None:
        return RebootDecision.UNKNOWN if fail_closed else RebootDecision.RUN_UNMARKED
    ran = any(record.get("host") == host and boot.has_marker(record, now) for record in records)
    return RebootDecision.RAN if ran else RebootDecision.RUN


def decide_after_marking(written: bool, *, fail_closed: bool) -> RebootDecision:
    """Decide whether to run the job after trying to write its marker."""
    if written:
        return RebootDecision.RUN
    return RebootDecision.UNKNOWN if fail_closed else RebootDecision.RUN_UNMARKED
