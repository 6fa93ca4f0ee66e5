"""Checks the keys that say how a run's exit code and output are judged."""

from collections.abc import Iterator

from cronstable.model.finding import Problem
from cronstable.model.job import JobOptions
from cronstable.plugin.descriptors import RunnerBackend


def check_output_texts(options: JobOptions) -> Iterator[Problem]:
    """Yield the problems of ``failsWhen.outputContains``. The schema sees a text before its variables are expanded."""
    for index, text in enumerate(options.fails_when.output_contains):
        path = ("failsWhen", "outputContains", index)
        if not text.strip():
            yield Problem(path, "a blank text would fail nearly every run", hint="write a text such as ERROR")
        elif "\n" in text or "\r" in text:
            message = "the text has a line break, but each line is searched alone"
            yield Problem(path, message, hint="write each text on one line, as an item of its own")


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
