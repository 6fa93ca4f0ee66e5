"""Checks the keys that say how a run's exit code and output are judged."""

import re
import shlex
from collections.abc import Iterator
from typing import Final

from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, JobOptions
from cronstable.plugin.descriptors import RunnerBackend
lazy from cronstable.config.shell_output import find_diversion

_PATTERN_SIGNS: Final = (
    r"^\s*[^|\s].*\|.*[^|\s]\s*$",  # ERROR|FATAL, but not a column of a log, as in "| ERROR |"
    r"[^.]\.[*+]|^\.[*+]",
    r"^\^|[^\s$]\$$",
    r"\\[bdsw](?![a-z])|\\[.\[(]",
    r"\(\?[i:]",
    r"\[(0-9|a-z|A-Z|\^|\[:)|\[(?i:(?P<letter>[a-z])(?P=letter))\]",  # [0-9] and [Ee], but not [ERROR]
    r"^\*\w|[\w:-]\*(\w|$)",
    r"^/.+/i$",
)
"""What a regular expression or a wildcard has, and a line of a log seldom does."""
_CHECKED_LENGTH: Final = 200


def check_output_texts(options: JobOptions) -> Iterator[Problem]:
    """Yield the problems of ``failsWhen.outputContains``. The schema sees a text before its variables are expanded."""
    for index, text in enumerate(options.fails_when.output_contains):
        path = ("failsWhen", "outputContains", index)
        if not text.strip():
            yield Problem(path, "a blank text would fail nearly every run", hint="write a text such as ERROR")
        elif "\n" in text or "\r" in text:
            message = "the text has a line break, but each line is searched alone"
            yield Problem(path, message, hint="write each text on one line, as an item of its own")
        elif any(re.search(sign, text[:_CHECKED_LENGTH]) for sign in _PATTERN_SIGNS):
            message = "this text looks like a pattern, but `outputContains` searches for exactly these characters"
            hint = "write each plain text as an item of its own, as in [ERROR, FATAL]"
            yield Problem(path, message, Severity.ADVISORY, hint=hint)


def check_searched_command(job: Job) -> Iterator[Problem]:
    """Advise a job with ``failsWhen.outputContains`` whose command sends its output away."""
    if not (job.options.fails_when.output_contains and job.options.enabled) or job.runner is not None:
        return
    text = job.command if isinstance(job.command, str) else shlex.join(job.command)
    if (place := find_diversion(text)) is not None:
        message = f"`failsWhen.outputContains` cannot search the output that {job.name} sends to {place}"
        hint = "remove that from the command; `cronstable logs` then shows the output"
        yield Problem(("command",), message, Severity.ADVISORY, hint=hint)


def check_skip_codes(options: JobOptions) -> Iterator[Problem]:
    """Yield a problem for each of ``skipExitCodes`` that also means a success."""
    path = ("skipExitCodes",)
    for code in sorted(options.skip_exit_codes & options.success_exit_codes):
        if code == 0:
            yield Problem(path, "0 always means a success", hint="let the command exit with another code, such as 99")
        else:
            hint = "keep it in one of them; each list also has the codes of `defaults`"
            yield Problem(path, f"{code} is also in `successExitCodes`", hint=hint)


def has_exit_codes(runner: RunnerBackend) -> bool:
    """Return False for a runner that only says whether a run has failed."""
    return "successExitCodes" not in runner.ignored_keys
