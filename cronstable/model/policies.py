"""A job's policies: where and when it runs, what fails, its alerts, and the number and the delay of each retry."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from hashlib import sha256
from types import MappingProxyType
from typing import Any, Final

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import EndCause, EndKind

RETRY_DEFAULTS: Final[Mapping[str, int]] = MappingProxyType(
    {"maximumRetries": 0, "initialDelay": 1, "maximumDelay": 300, "backoffMultiplier": 2}
)
"""The values of the keys that ``onFailure.retry`` leaves out. A longer ``initialDelay`` raises ``maximumDelay``."""
MIN_DEFERRAL: Seconds = 1.0
"""The shortest wait before a deferred attempt is checked again."""


class ClusterPolicy(StrEnum):
    """The values of the key ``clusterPolicy``."""

    LEADER = "Leader"
    PREFER_LEADER = "PreferLeader"
    EVERY_NODE = "EveryNode"


class ConcurrencyPolicy(StrEnum):
    """The values of the key ``concurrencyPolicy``."""

    ALLOW = "Allow"
    FORBID = "Forbid"
    REPLACE = "Replace"
    QUEUE = "Queue"


class OnMissed(StrEnum):
    """The values of the key ``onMissed``."""

    SKIP = "skip"
    RUN_ONCE = "run-once"
    RUN_ALL = "run-all"


class OnLeaseLost(StrEnum):
    """The values of the key ``onLeaseLost``."""

    CONTINUE = "continue"
    TERM = "term"
    KILL = "kill"


@dataclass(frozen=True, slots=True)
class FailsWhen:
    """The conditions under which a finished run counts as a failure. ``output_contains`` has plain texts.

    ``retries_stderr``: the configuration says ``producesStderr: true``, so a failure for that alone is retried.
    """

    produces_stdout: bool = False
    produces_stderr: bool = True
    nonzero_return: bool = True
    always: bool = False
    output_contains: tuple[str, ...] = ()
    retries_stderr: bool = False


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The settings of ``onFailure.retry``. ``maximum`` is the number of retries, -1 if unlimited.

    ``jitter`` is the largest fraction by which a delay is shortened. It spreads out jobs that failed together.
    ``except_kinds`` are the causes that get no retry.
    ``round_start`` is the first attempt of the only round that the policy is for. After an edit of ``maximum``, an
    attempt's number does not tell its round.
    """

    maximum: int = 0
    initial: Seconds = 1.0
    longest: Seconds = 300.0
    multiplier: float = 2.0
    jitter: float = 0.0
    except_exit_codes: tuple[int, ...] = ()
    except_kinds: tuple[EndKind, ...] = (EndKind.WROTE_TO_STDERR,)
    round_start: int | None = None

    def follows(self, attempt: int, exit_code: int | None, cause: EndCause) -> bool:
        """Return True if a retry follows when ``attempt`` fails with this exit code and for this cause."""
        # The code of a runner's failed start or lost result is made up. A command's 127 counts, as in `failsWhen`.
        is_stand_in = cause.kind in (EndKind.LAUNCH_FAILED, EndKind.LOST) and cause.rule is None
        has_excepted_code = exit_code in self.except_exit_codes and not is_stand_in
        is_excepted = has_excepted_code or cause.kind in self.except_kinds
        return self.allows(attempt + 1) and not is_excepted

    def allows(self, attempt: int) -> bool:
        """Return True if ``attempt`` is within the retry limit. The first retry is attempt 1."""
        return self.maximum < 0 or attempt <= self.maximum or 0 < self.count_retries(attempt) <= self.maximum

    def count_retries(self, attempt: int) -> int:
        """Return the place of ``attempt`` in its round. An operator's rerun begins a round, which has all retries.

        The last number of a round is left for the rerun of an interrupted run. So a number identifies its round.
        """
        if self.round_start is not None:
            return attempt - self.round_start
        return attempt % (self.maximum + 2) if self.maximum > 0 else attempt

    def find_round_start(self, attempt: int) -> int:
        """Return the number of the first attempt in the round of ``attempt``."""
        return attempt - self.count_retries(attempt)

    def begin_round(self, last: int) -> int:
        """Return the number of an operator's rerun that follows the attempt ``last``."""
        if self.maximum <= 0:
            return last + 1
        length = self.maximum + 2  # A round has a first attempt, the retries and one spare number.
        return self.find_round_start(last) + length

    def is_repeated(self, attempt: int) -> bool:
        """Return True if ``attempt`` is known to belong to an operator's rerun."""
        return self.count_retries(attempt) < attempt

    def compute_delay(self, attempt: int, run_id: str = "") -> Seconds:
        """Return the delay before ``attempt`` (1 is the first retry). The first run's ``run_id`` seeds the jitter."""
        try:
            grown = self.initial * self.multiplier ** (self.count_retries(attempt) - 1)
        except OverflowError:
            grown = self.longest
        fraction = int.from_bytes(sha256(f"{run_id}/{attempt}".encode()).digest()[:8]) / 2**64
        return min(grown, self.longest) * (1 - self.jitter * fraction)

    @property
    def attempts(self) -> int | None:
        """The maximum number of retries, None if unlimited."""
        return None if self.maximum < 0 else self.maximum


NO_RETRIES: Final = RetryPolicy()


def read_retry_policy(keys: Mapping[str, Any], *, retries_stderr: bool = False) -> RetryPolicy:
    """Read the retry policy from a job's keys. The default is no retries. See ``FailsWhen.retries_stderr``."""
    hook = keys.get("onFailure")
    retry = hook.get("retry") if isinstance(hook, dict) else None
    if not isinstance(retry, dict):
        return NO_RETRIES

    numbers: dict[str, Any] = {**RETRY_DEFAULTS, **retry}
    if "maximumDelay" not in retry:
        numbers["maximumDelay"] = max(numbers["maximumDelay"], numbers["initialDelay"])
    return RetryPolicy(
        int(numbers["maximumRetries"]),
        float(numbers["initialDelay"]),
        float(numbers["maximumDelay"]),
        float(numbers["backoffMultiplier"]),
        float(numbers.get("jitter", NO_RETRIES.jitter)),
        tuple(numbers.get("exceptExitCodes", ())),
        () if retries_stderr else NO_RETRIES.except_kinds,
    )


@dataclass(frozen=True, slots=True)
class AlertPolicy:
    """The settings of ``alert``. ``reporters`` has the section of each reporter, by its name.

    The first message waits until ``after_failures`` occurrences have failed in a row.
    ``group_interval`` applies to failures, and ``miss_interval`` to misses and stuck runs. 0 means no groups.
    ``equates_misses``: the file says ``onMissed: true``. A miss from before a restart then opens an alert too, and the
    alert of a miss also stands for the failures after it.
    """

    reporters: Mapping[str, Any]
    repeat_after: Seconds
    on_missed: bool
    after_failures: int
    group_interval: Seconds = 0.0
    miss_interval: Seconds = 0.0
    equates_misses: bool = False

    @property
    def longest_interval(self) -> Seconds:
        """How long an alert can wait for its group."""
        return max(self.group_interval, self.miss_interval if self.on_missed else 0.0)


MISS_INTERVAL: Final[Seconds] = 600.0
"""The ``groupInterval`` of misses, unless the key is written. One outage costs many jobs a run."""


def read_alert_policy(section: object) -> AlertPolicy | None:
    """Read a job's ``alert`` section. Return None if alerts are off."""
    if not isinstance(section, dict) or section.get("enabled") is False:
        return None
    return AlertPolicy(
        section.get("report") or {},
        section.get("repeatAfter", 86_400.0),
        section.get("onMissed", True),
        int(section.get("afterFailures", 1)),
        group_interval=section.get("groupInterval", 0.0),
        miss_interval=section.get("groupInterval", MISS_INTERVAL),
        equates_misses=section.get("onMissed", False),
    )
