"""The contract suite for a plugin's checks. Return a ``ValidatorHarness`` from the fixture ``harness``."""

import re
from collections.abc import Iterator, Mapping
from difflib import ndiff
from pprint import pformat
from typing import Final

from cronstable.config import format_findings
from cronstable.config.validation.conversion import Rule
from cronstable.model.finding import Finding, KeyPath, Severity, format_key_path
from cronstable.model.redaction import find_secret_sources
from cronstable.testing._blame import check_blame
from cronstable.testing._loading import name_files
from cronstable.testing._variants import list_variants
from cronstable.testing._watched_plugin import WatchedPlugin
from cronstable.testing.kit import AsyncContractKit

_MARK: Final = re.compile(r"[ \t]*# problem:(.*)")
_SHORTEST_SECRET: Final = 6
"""A shorter secret could be in a message by chance."""


class ValidatorHarness:
    """The ``name`` of an installed plugin's entry point, and ``configs`` that break and that follow each of its rules.

    A configuration is a YAML text, or a mapping from file names to texts, which may have a ``NAME.crontab``. End each
    line at which you expect a finding with ``# problem: PART OF THE MESSAGE``. Mark a missing key at its parent, and a
    problem with an empty path in the first line. The kit validates as ``--offline`` does.
    """

    def __init__(self, name: str, *configs: str | Mapping[str, str]) -> None:
        self._name = name
        self._configs = [name_files(config) for config in configs]


def _remove_marks(files: Mapping[str, str]) -> dict[str, str]:
    """In a crontab, a mark would be a part of the command."""
    return {name: _MARK.sub("", text) for name, text in files.items()}


def _read_marks(files: Mapping[str, str]) -> dict[str, str]:
    """Return the expected texts by ``file:line``."""
    marks = {}
    for name, text in files.items():
        for number, line in enumerate(text.split("\n"), start=1):
            if mark := _MARK.search(line):
                marks[f"{name}:{number}"] = mark[1].strip()
    return marks


def _compare_with_marks(plugin: WatchedPlugin, files: Mapping[str, str]) -> None:
    own: list[Finding] = []
    for finding in plugin.load(_remove_marks(files)):
        if any(problem.message in finding.message for problem in plugin.problems):
            own.append(finding)
        else:
            assert finding.severity is not Severity.ERROR, (
                f"The host refuses the harness's configuration. Correct it:\n{format_findings([finding])}"
            )
    _check_paths(plugin)  # A wrong path is the cause of a finding in the wrong line.
    marks, listing = _read_marks(files), f"The findings are:\n{format_findings(own) or 'none'}"
    first_line = f"{next(iter(files))}:1"
    found = [(f"{each.file}:{each.line}" if each.line else first_line, each.message) for each in own]
    for place, text in marks.items():
        assert any(at == place and text in message for at, message in found), (
            f"{place} is marked, but has no finding with {text!r}. In a path, also count the jobs that you skip. "
            f"Only cronstable_check_jobs sees crontabs and other files, and only if no file has an error. {listing}"
        )
    for place, _ in found:
        assert place in marks, f"{place} has a finding. Correct the check, or add `# problem: TEXT` there. {listing}"


def _load_each(harness: ValidatorHarness) -> Iterator[WatchedPlugin]:
    plugin = WatchedPlugin(harness._name)
    for files in harness._configs:
        plugin.load(_remove_marks(files))
        yield plugin


def _find_dead_end(path: KeyPath, value: object, rule: Rule | None) -> KeyPath:
    """Return the start of ``path`` that leads nowhere, if any. A key may be missing if the schema allows it."""
    for length, part in enumerate(path, start=1):
        rule = rule.get_child(part) if rule else None
        if isinstance(part, int):
            if not isinstance(value, list | tuple) or not 0 <= part < len(value):
                return path[:length]
            value = value[part]
        elif isinstance(value, Mapping) and part in value:
            value = value[part]
        elif rule is None:
            return path[:length]
        else:
            value = None
    return ()


def _check_paths(plugin: WatchedPlugin) -> None:
    for call in plugin.calls:
        for problem in call.problems:
            dead_end = _find_dead_end(problem.path, call.before, plugin.rule)
            assert not dead_end, (
                f"The path {problem.path} leads nowhere, because there is no {format_key_path(dead_end)}. "
                "Start at the top, with keys as in YAML and positions as numbers: ('jobs', 0, 'executionTimeout')."
            )


def _check_unchanged(plugin: WatchedPlugin) -> None:
    for call in plugin.calls:
        if call.before != call.after:
            lines = ndiff(pformat(call.before).splitlines(), pformat(call.after).splitlines())
            changes = "\n".join(line for line in lines if line.startswith(("-", "+")))
            raise AssertionError(f"The check has changed its argument. Copy what you sort, pop or fill in:\n{changes}")


class ValidatorContract(AsyncContractKit, suite=True):
    """The tests of ``cronstable_check_config`` and ``cronstable_check_jobs``. They use the daemon's loader."""

    async def test_exactly_the_marked_lines_have_findings(self, harness: ValidatorHarness) -> None:
        """The user goes to the file and the line of a finding."""
        plugin = WatchedPlugin(harness._name)
        assert any(map(_read_marks, harness._configs)), (
            "Break a rule in a configuration of the harness, and end that line with `# problem: PART OF THE MESSAGE`."
        )
        for files in harness._configs:
            _compare_with_marks(plugin, files)

    async def test_each_path_leads_to_a_key(self, harness: ValidatorHarness) -> None:
        """The host follows a path as far as it can, so a wrong path gives a wrong line and no error."""
        for plugin in _load_each(harness):
            _check_paths(plugin)

    async def test_a_finding_names_the_job_that_has_the_mistake(self, harness: ValidatorHarness) -> None:
        """The position in a path counts all jobs, also those that the check skips."""
        plugin = WatchedPlugin(harness._name)
        for files in harness._configs:
            check_blame(plugin, _remove_marks(files))

    async def test_the_argument_is_left_unchanged(self, harness: ValidatorHarness) -> None:
        """The daemon and the other validators use the same values."""
        for plugin in _load_each(harness):
            _check_unchanged(plugin)

    async def test_a_problem_is_well_formed(self, harness: ValidatorHarness) -> None:
        """The host prints these fields, and the severity decides whether it refuses the configuration."""
        for plugin in _load_each(harness):
            for problem in plugin.problems:
                assert problem.message.strip(), f"{problem}: say in the message what is wrong."
                assert isinstance(problem.severity, Severity), f"{problem}: pass a Severity, and the remedy as `hint=`."
                assert isinstance(problem.allowed, tuple), f"{problem}: pass `allowed` as a tuple of texts."

    async def test_no_problem_quotes_a_secret(self, harness: ValidatorHarness) -> None:
        """Findings reach the log and the output of CI. This applies to each ``{value: SECRET}`` of the harness."""
        for plugin in _load_each(harness):
            for source in find_secret_sources([call.before for call in plugin.calls]):
                secret = str(source.get("value") or "")
                if len(secret) >= _SHORTEST_SECRET:
                    for problem in plugin.problems:
                        assert secret not in str(problem), f"{problem} quotes a secret. Name only its key."

    async def test_a_second_load_has_the_same_problems(self, harness: ValidatorHarness) -> None:
        """One process calls the hooks at each reload."""
        first = [plugin.problems for plugin in _load_each(harness)]
        second = [plugin.problems for plugin in _load_each(harness)]
        assert first == second, f"Remember nothing between calls. The problems were\n{first}\nand then\n{second}"
        # If an earlier test has filled the plugin's memory, both loads are wrong in the same way.
        try:
            for files in harness._configs:
                _compare_with_marks(WatchedPlugin(harness._name), files)
        except AssertionError as error:
            error.add_note("If the test of the marked lines passes alone, remember nothing between calls.")
            raise

    async def test_unusual_and_invalid_input_raises_no_exception(self, harness: ValidatorHarness) -> None:
        """A check gets whatever passes the schema, and its exception stops the start of the daemon."""
        plugin = WatchedPlugin(harness._name)
        for files in harness._configs:
            for what, variant in list_variants(_remove_marks(files)):
                try:
                    plugin.load(variant)
                    _check_paths(plugin)
                    _check_unchanged(plugin)
                except Exception as error:
                    error.add_note(f"The input was {what}.")
                    raise
