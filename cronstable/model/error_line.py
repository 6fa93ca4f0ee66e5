"""Picks the line of a failed run's output that says why the run has failed.

Programs end with their error, but often print stack frames, advice or a closing phrase after it. So each of the last
lines gets a rank, and the best line wins. The signs are English. In another language, the last ordinary line wins.
"""

import re
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from msgspec import Struct

from cronstable.model.printable import cut_middle, strip_controls

LINES_READ: Final = 500
"""So many last lines are read. The stack trace of a Java framework has a few hundred."""
MAX_ERROR_LENGTH: Final = 300
_MAX_RANKED_LENGTH: Final = 600
"""Only both ends of a longer line are ranked, so the patterns take a bounded time."""
_MAX_ORDINARY_LINES: Final = 10
"""A program that prints more ordinary lines after an error has survived that error."""


class _Rank(IntEnum):
    """How much a line says about a failure."""

    NOISE = 0  # a stack frame, a line of source code, a version or a progress meter
    ASIDE = 1  # a warning, advice, a step of the work, or a detail of the line before
    CLOSING = 2  # only refers to an earlier error, or gives a child's exit code
    ORDINARY = 3
    VERDICT = 4  # says what has failed, but not why
    ERROR = 5


class _Choice(Struct, frozen=True):
    rank: _Rank
    text: str


def _compile_any(*patterns: str) -> re.Pattern[str]:
    return re.compile("|".join(patterns), re.IGNORECASE)


def _compile_words(*patterns: str) -> re.Pattern[str]:
    """Match whole words, but no part of a path, an option or a name such as ``error.log``."""
    return re.compile(rf"(?<![\w/-])(?:{'|'.join(patterns)})(?![\w/-]|\.\w)", re.IGNORECASE)


_NOISE: Final = _compile_any(
    r"^[\W_]*$",
    r"^\[\.\.\.",  # our own notices of missing output
    r"^\s+(at|from|thrown in) \S",  # Java, JavaScript, .NET, Ruby, PHP
    r"^\s+\S.* called at \S+ line \d",  # Perl
    r'^\s*File ".*", line \d',  # Python
    r"^#\d+ +(\{main\}|0x|\[internal|\S+\(\d+\): )",  # PHP, debuggers
    r"^\s*\.\.\. \d+ ",
    r"(traceback|stack ?trace|backtrace|stack)( \(.*\))?:$",
    r"^(Emitted .* at:|node:[\w/]+:\d+)$",  # Node.js
    r"^(during handling of )?the above exception",
    r"^[\s|]*[~^]+(-+ .*)?$",  # points into the line above
    r"^[a-z][\w.]* (version |v)\d+(\.\d+)+( \(.*\))?$",
    r"^\s*(% Total|Dload) ",  # curl's progress meter
    r"^[\d\s.:kMGT%-]+ [\d:-]{7,8} +[\d.]+[kMGT]?$",
)
_POINTER: Final = re.compile(r"[\s|]*~*\^[~^]*(-+ .*)?$")
_PYTHON_FRAME: Final = re.compile(r'\s*File ".*", line \d')
_MARGIN: Final = re.compile(r"^\s+\| |^\s+(?=\[cause\]|Caused by)|^npm (error|ERR!)( |$)")
"""What stands before a nested error, or before each line of a report."""
_LOW_LEVEL: Final = _compile_any(
    r"(?-i:\b(TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|HINT|DETAIL|CONTEXT|STATEMENT|LINE \d+)\b)",
    r"\b(debug|info|notice|note|hint|detail|help|usage|warn|\w*warning|deprecated)[:\]]",
    r"""\blevel"?[=:] ?"?(trace|debug|info|warn)""",
    r"^(\S+ )?(try|see|please)\b|\bif (it|this|that|you) ",
)
"""Signs of an aside that count only before the first word of a failure."""
_ASIDE: Final = _compile_any(
    r"^\++ ",  # the shell's `set -x`
    r"^\(.*\)$",
    r"^(\S+ )?(re-?run|to see|for (more|details|help)|a complete log)\b",
    r"\b((?<!after )retrying|will retry|ignoring|ignored)\b",
)
_STEP: Final = _compile_any(r"^[\W\d]*(\w+: )?[a-z]+ing\b", r"\.\.\.$")
_CLOSING: Final = _compile_any(
    r"\b(exit(ed|ing)?|returned)( with)?( (non-zero|exit|error|status|code))*[ :=]+[12]?\d?\d\W*$",
    r"\(code \d+\) at ",
    r"\*\*\* .*Error \d+$",
    r"\b(previous|earlier|above|compilation) errors?\b",
    r"\b(errors?|see|output) above\b",
    r"^\W*(found )?\d+ errors?( generated| found)?\W*$",
    r"\b(exiting now|will exit|(compilation|execution|transaction is) (aborted|halted|terminated))\b",
)
_CONSEQUENCE: Final = _compile_any(
    r"\b(broken pipe|unexpectedly closed|hung up unexpectedly|unexpected EOF in archive)\b",
    r"\bcould not (read from remote repository|create the Java Virtual Machine)\b",
    r"\b(lifecycle script|failed at the \S+ script)\b",  # npm
    r"(?-i:Error: Command failed)( with exit code \d+)?: ",  # Node.js names a child, whose own error comes before
    r"^Aborted \(core dumped\)$",
)
_FAILURE: Final = _compile_words(
    r"(?-i:\w*(Error|Exception))|errors?|exception|err|fatal|critical|severe|problem",
    r"panic(ked)?|fail(s|ed|ure)?|abort(ed|ing)",
)
_CAUSE: Final = _compile_words(
    r"cannot|can't|(could|does|did|is|was)( not|n't)|unable to|no (such|space|route|rule)",
    r"not (a|an|in|found|set|permitted|allowed|supported)|too (many|long|large)|out of (memory|range)|read-only",
    r"denied|refused|rejected|forbidden|unauthorized|timed out|expired|exceeded|killed|segmentation fault|conflict",
    r"invalid|illegal|missing|corrupt(ed)?|un(known|expected|recognized|defined|bound|reachable|available|caught)",
    r"curl: \(\d+\)",
    r"at \S+ line \d+",  # Perl's `die`
)
_EXCEPTION_CLASS: Final = re.compile(r"([\w.]+\.[A-Z]\w+|[A-Z][a-z]+[A-Z][a-z]\w*)(: |$)")
_NO_FAILURES: Final = _compile_any(
    r"\b(0|no|without) (errors?|fail\w+)", r"""\b(errors?|fail\w+)"?[=:] ?(0|null|none|false)\b(?![.x:])"""
)
_VERDICT: Final = re.compile(
    r"""
    (^|[:\]\d][ ]) ([a-z]+,?[ ]){0,3}  # what has failed, in a few words
    (failed|failure|aborted|aborting|occurred|with[ ](\d+[ ])?error(s|\(s\))?|error(?=[ ](on|at)[ ]line))
    ([ ](after|in|on[ ]line|at[ ]line)[ ][\d.]+[ ]?[a-z]*)?  # when or where
    ([ ,;.-]+[a-z]+ing([ ]up)?)?  # such as "exiting" or "giving up"
    \W*$
    """,
    re.IGNORECASE | re.VERBOSE,
)
_PROSE: Final = re.compile(r"([A-Za-z']+[,.]? ){7,}[A-Za-z']+[,.]?")
"""A sentence without a label, a name or a number. After an error, it is likely a part of an explanation."""


def find_error_line(stdout: str | None, stderr: str | None) -> str:
    """Return the line that best explains a failure, without terminal controls, or an empty string.

    The line is from stderr, unless stderr has no line, or only stdout tells of a failure.
    """
    err = _choose_line(stderr or "")
    if err.rank >= _Rank.ORDINARY:
        return err.text
    out = _choose_line(stdout or "")
    if err.rank is _Rank.NOISE or out.rank >= _Rank.VERDICT:
        return out.text
    return err.text


def _choose_line(output: str) -> _Choice:
    """Return the best of the last lines of one stream."""
    last_lines = output.rstrip().rsplit("\n", LINES_READ)[-LINES_READ:]
    lines = [_clean(line) for line in last_lines]
    best_rank, best_index = _Rank.NOISE, 0
    ordinary = 0
    for index in reversed(range(len(lines))):
        rank = _Rank.NOISE if _is_source_code(lines, index) else _rank_line(lines[index])
        # Each caller adds its own verdict or closing phrase, so the first one is nearest to the cause.
        is_nearer = rank is best_rank and rank in (_Rank.CLOSING, _Rank.VERDICT)
        if rank > best_rank or is_nearer:
            best_rank, best_index = rank, index
        if rank in (_Rank.ORDINARY, _Rank.VERDICT):
            ordinary += 1
        if rank is _Rank.ERROR or ordinary > _MAX_ORDINARY_LINES:
            break
    if best_rank is _Rank.NOISE:
        return _Choice(best_rank, "")
    return _Choice(best_rank, _complete(lines, best_index))


def _clean(line: str) -> str:
    visible = strip_controls(line).rstrip()
    return _MARGIN.sub("", cut_middle(visible, _MAX_RANKED_LENGTH), count=1)


def _is_source_code(lines: Sequence[str], index: int) -> bool:
    """Return True if the next line points into this one, or if this one belongs to a frame of Python."""
    if index + 1 < len(lines) and _POINTER.match(lines[index + 1]):
        return _FAILURE.match(lines[index]) is None  # A parser may point into its own message.
    return index > 0 and lines[index].startswith("    ") and _PYTHON_FRAME.match(lines[index - 1]) is not None


def _rank_line(line: str) -> _Rank:
    if _NOISE.search(line):
        return _Rank.NOISE
    rank = _rank_words(line.lstrip())
    if not line[0].isspace():
        return rank
    # An indented line is a detail of another line, so it gives way to an error that is not indented.
    return _Rank.ORDINARY if rank >= _Rank.VERDICT else _Rank.ASIDE


def _rank_words(line: str) -> _Rank:
    line = _NO_FAILURES.sub("", line)
    failure = _FAILURE.search(line)
    before_failure = line if failure is None else line[: failure.start()]
    if _LOW_LEVEL.search(before_failure) or _ASIDE.search(line):
        return _Rank.ASIDE
    if _CLOSING.search(line):
        return _Rank.CLOSING
    if _CONSEQUENCE.search(line):
        return _Rank.VERDICT
    if _CAUSE.search(line):
        return _Rank.VERDICT if _PROSE.fullmatch(line) else _Rank.ERROR
    if failure is not None:
        return _Rank.VERDICT if _VERDICT.search(line) or _PROSE.fullmatch(line) else _Rank.ERROR
    if _EXCEPTION_CLASS.match(line):
        return _Rank.ERROR
    return _Rank.ASIDE if _STEP.search(line) else _Rank.ORDINARY


def _complete(lines: Sequence[str], index: int) -> str:
    """Return the chosen line. If it ends with a colon, the message itself is in the next line."""
    text = lines[index].strip()
    following = next(filter(None, lines[index + 1 :]), "")
    if text.endswith(":") and not _NOISE.search(following):
        text = f"{text} {following.strip()}"
    return cut_middle(text, MAX_ERROR_LENGTH)
