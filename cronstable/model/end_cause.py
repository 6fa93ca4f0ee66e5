"""Why a run has ended without a success: the typed cause, its stored text, and its words for people.

Rows, messages between nodes and plugins carry a cause as the text ``fail_reason``. Only this module writes or reads
that text's parts.
"""

import re
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache, lru_cache
from typing import Final, Literal


class EndKind(StrEnum):
    """What has ended or failed a run. Later releases may add members."""

    NONE = "none"
    """The row has no ``fail_reason``."""
    EXIT_CODE = "exit_code"
    WROTE_TO_STDOUT = "wrote_to_stdout"
    WROTE_TO_STDERR = "wrote_to_stderr"
    ERROR_ON_STDOUT = "error_on_stdout"
    """The stream has a text of ``failsWhen.outputContains``."""
    ERROR_ON_STDERR = "error_on_stderr"
    ALWAYS = "always"
    """The job has ``failsWhen.always``."""
    TIMEOUT = "timeout"
    MEMORY_LIMIT = "memory_limit"
    LAUNCH_FAILED = "launch_failed"
    LOST = "lost"
    """The runner presumes a failure, because its engine has no result."""
    NODE_DOWN = "node_down"
    """The node went down during the run."""
    MAY_HAVE_STARTED = "may_have_started"
    """The node went down, and no start is known."""
    INTERRUPTED = "interrupted"
    """Any other interruption."""
    CANCELLED = "cancelled"
    REPLACED = "replaced"
    """The run was ended for another run of its job."""
    OTHER = "other"
    """Only the detail says what has happened."""


_STORED: Final = {
    EndKind.NONE: "",
    EndKind.EXIT_CODE: "failsWhen=nonzeroReturn and retcode={exit_code}",
    EndKind.WROTE_TO_STDOUT: "failsWhen=producesStdout and stdout is not empty",
    EndKind.WROTE_TO_STDERR: "failsWhen=producesStderr and stderr is not empty",
    EndKind.ERROR_ON_STDOUT: "failsWhen=outputContains and stdout has a match",
    EndKind.ERROR_ON_STDERR: "failsWhen=outputContains and stderr has a match",
    EndKind.ALWAYS: "failsWhen=always",
    EndKind.TIMEOUT: "executionTimeout of {limit} expired{detail}",
    EndKind.MEMORY_LIMIT: "used more than {limit} of memory{detail}",
    EndKind.LAUNCH_FAILED: "launch failed: {detail}",
    EndKind.LOST: "lost: {detail}",
    EndKind.NODE_DOWN: "interrupted",
    EndKind.MAY_HAVE_STARTED: "interrupted: may have started",
    EndKind.INTERRUPTED: "interrupted: {detail}",
    EndKind.CANCELLED: "cancelled{detail}",
    EndKind.REPLACED: "replaced{detail}",
    EndKind.OTHER: "{detail}",
}
"""The texts of ``fail_reason``. Never reword one: stores hold them, and scripts match them. The first match counts."""
_FIELD_PATTERNS: Final = {
    "exit_code": r"(?P<exit_code>0|-?[1-9][0-9]{0,9})",
    "limit": r"(?P<limit>[0-9][0-9.e+-]* (?:s|[KMGT]?i?B))",
    "detail": r"(?P<detail>.*)",
}

_WORDS: Final = {
    EndKind.WROTE_TO_STDOUT: "wrote to stdout",
    EndKind.WROTE_TO_STDERR: "wrote to stderr",
    EndKind.ERROR_ON_STDOUT: "wrote an error to stdout",
    EndKind.ERROR_ON_STDERR: "wrote an error to stderr",
    EndKind.ALWAYS: "set to always fail",
    EndKind.TIMEOUT: "timed out after {limit}",
    EndKind.MEMORY_LIMIT: "used more than {limit} of memory",
    EndKind.LAUNCH_FAILED: "could not start",
    EndKind.LOST: "lost",
    EndKind.NODE_DOWN: "interrupted",
    EndKind.MAY_HAVE_STARTED: "interrupted: may have started",
    EndKind.INTERRUPTED: "interrupted",
    EndKind.CANCELLED: "cancelled",
    EndKind.REPLACED: "replaced",
}
"""The words for people. Nothing decides by them, so they may change."""
_FULL_WORDS: Final = {
    EndKind.NODE_DOWN: "interrupted: its node went down, and the run has no known result",
    EndKind.MAY_HAVE_STARTED: "interrupted: its node went down, and the run may have started",
}
_DETAIL_AFTER_COLON: Final = frozenset({EndKind.LAUNCH_FAILED, EndKind.LOST, EndKind.INTERRUPTED})
_SIGNALS: Final = {1: "HUP", 2: "INT", 3: "QUIT", 6: "ABRT", 9: "KILL", 11: "SEGV", 13: "PIPE", 15: "TERM"}
"""Common signals whose numbers are the same on every system, because the reader may be on another one."""


@dataclass(frozen=True, slots=True)
class EndCause:
    """Why a run has ended without a success.

    ``detail``: any free text, such as a runner's or the system's. It may quote a command or its output.
    After a limit, a cancel or a replacement, it continues the sentence, so it begins with a space or punctuation.
    ``exit_code``: only for the kind ``EXIT_CODE``. ``limit``: the limit that the run broke, such as ``30 s``.
    ``rule``: the rule of ``failsWhen`` that a command's timeout or failed launch has matched too.
    """

    kind: EndKind
    detail: str = ""
    exit_code: int | None = None
    limit: str | None = None
    rule: EndCause | None = None

    @staticmethod
    def parse(text: str | None) -> EndCause:
        """Return the cause in a ``fail_reason``. An unknown text is the detail of the kind ``OTHER``."""
        return _decode(text) if text else NO_CAUSE

    def format(self) -> str:
        """Return the ``fail_reason``."""
        text = _STORED[self.kind].format(exit_code=self.exit_code, limit=self.limit, detail=self.detail)
        return text if self.rule is None else f"{self.rule.format()} ({text})"

    def explain(self, length: Literal["brief", "usual", "full"] = "usual") -> str:
        """Return plain words, which may change. ``brief`` leaves out the detail. ``full`` explains a lost node."""
        if self.kind is EndKind.EXIT_CODE:
            return self._explain_exit()
        if length == "full" and self.kind in _FULL_WORDS:
            return _FULL_WORDS[self.kind]
        words = _WORDS.get(self.kind, "").format(limit=self.limit)
        if length == "brief":
            return words
        return f"{words}: {self.detail}" if self.kind in _DETAIL_AFTER_COLON else words + self.detail

    def _explain_exit(self) -> str:
        signal = self.signal
        if signal is None:
            return f"exit {self.exit_code}"
        name = f" (SIG{_SIGNALS[signal]})" if signal in _SIGNALS else ""
        killed = f"killed by signal {signal}{name}"
        return killed if self.exit_code == -signal else f"exit {self.exit_code}, {killed}"

    @property
    def signal(self) -> int | None:
        """The signal for which the exit code stands."""
        code = self.exit_code or 0
        if code < 0:
            return -code
        # A shell exits with 128 plus the number of the signal that has ended its command.
        return code - 128 if 128 < code < 160 else None

    @property
    def is_interruption(self) -> bool:
        """True if the run's node was lost, or has ended it unasked."""
        return self.kind in (EndKind.NODE_DOWN, EndKind.MAY_HAVE_STARTED, EndKind.INTERRUPTED)


NO_CAUSE: Final = EndCause(EndKind.NONE)
CANCELLED: Final = EndCause(EndKind.CANCELLED)
REPLACED: Final = EndCause(EndKind.REPLACED)
OUTPUT_KEYS: Final = {EndKind.WROTE_TO_STDOUT: "producesStdout", EndKind.WROTE_TO_STDERR: "producesStderr"}
"""The kinds of a run that has failed only because it wrote output, each with its key of ``failsWhen``."""


@lru_cache(maxsize=1024)  # A history repeats a few texts, so its rows share their causes.
def _decode(text: str) -> EndCause:
    head, parenthesis, rest = text.partition(" (")
    if parenthesis and head.startswith("failsWhen="):
        rule = _match(head)
        if rule.kind is not EndKind.OTHER:
            # A long text may have been cut before its closing parenthesis.
            return replace(_match(rest.removesuffix(")")), rule=rule)
    return _match(text)


def _match(text: str) -> EndCause:
    kind, found = next((kind, found) for kind, pattern in _compile() if (found := pattern.fullmatch(text)))
    fields = found.groupdict()
    exit_code = int(fields["exit_code"]) if "exit_code" in fields else None
    return EndCause(kind, fields.get("detail", ""), exit_code, fields.get("limit"))


@cache  # Most commands read no row, so they need not wait for this.
def _compile() -> list[tuple[EndKind, re.Pattern[str]]]:
    # The stored texts have no character that is special in a pattern.
    return [(kind, re.compile(text.format_map(_FIELD_PATTERNS), re.DOTALL)) for kind, text in _STORED.items()]
