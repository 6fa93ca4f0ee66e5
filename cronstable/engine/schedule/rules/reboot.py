"""Runs an ``@reboot`` job once per host and operating system boot, if a state store is configured.

A marker with the kernel's boot id is written before the run starts, so restarting the daemon does not repeat the run. A
crash between the two steps loses the run.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.model.job import Json

BOOT_ID_PATH: Final = "/proc/sys/kernel/random/boot_id"
"""The Linux file with a UUID that changes at each boot. All containers on a machine see the same value."""
MAX_BOOT_ID_LENGTH: Final = 64


def parse_boot_id(text: str | None) -> str | None:
    """Return the boot id in ``text``, or None if the text does not look like one."""
    found = (text or "").strip().lower()
    plausible = 8 <= len(found) <= MAX_BOOT_ID_LENGTH and all(c in "0123456789abcdef-" for c in found)
    return found if plausible else None


class Marker(Struct, frozen=True):
    """A record, written at wall time ``at``, that the job with this ``digest`` ran on ``host`` during ``boot``.

    An edit changes the digest, so a marker with another digest counts too. Release 2.8 still requires an equal one.
    ``survived``: the previous daemon started the run, and it was still running.
    """

    host: str
    boot: str
    digest: str
    at: float
    survived: bool = False

    def encode(self) -> dict[str, Json]:
        """Return the record for the stream ``reboot/<job>``."""
        found: dict[str, Json] = {"host": self.host, "bootId": self.boot, "jobDigest": self.digest, "at": self.at}
        return found | {"survived": True} if self.survived else found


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
    boot: str | None,
    survives: bool,
    fail_closed: bool,
) -> RebootDecision:
    """Decide whether to run an @reboot job. A marker counts only if its host and boot match.

    ``records``: the job's markers, None if they could not be read. ``boot``: the current boot id, if known.
    """
    if survives:
        return RebootDecision.SURVIVES
    if records is None or boot is None:
        return RebootDecision.UNKNOWN if fail_closed else RebootDecision.RUN_UNMARKED
    ran = any((record.get("host"), record.get("bootId")) == (host, boot) for record in records)
    return RebootDecision.RAN if ran else RebootDecision.RUN


def decide_after_marking(written: bool, *, fail_closed: bool) -> RebootDecision:
    """Decide whether to run the job after trying to write its marker."""
    if written:
        return RebootDecision.RUN
    return RebootDecision.UNKNOWN if fail_closed else RebootDecision.RUN_UNMARKED
