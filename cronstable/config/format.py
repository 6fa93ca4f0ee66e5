"""Formats findings as text or JSON."""

import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal

from msgspec.structs import replace

from cronstable.config.problems import SKIPPED
from cronstable.model.finding import Finding, ProblemKind, Severity, format_key_path
from cronstable.model.printable import format_count, format_names
from cronstable.plugin.hints import INSTALL_WITH
lazy from cronstable.plugin.install_command import merge_install_commands

_VARIABLES_SHOWN: Final = 12
_SUBJECTS_SHOWN: Final = 6


def format_findings(findings: Iterable[Finding], fmt: Literal["text", "json"] = "text") -> str:
    """Format findings as one line each or as a JSON list, without a trailing newline."""
    if fmt == "json":
        return json.dumps([finding_to_json(finding) for finding in findings], indent=2, ensure_ascii=False)
    return "\n".join(_format_lines(list(findings)))


def _format_lines(findings: Sequence[Finding]) -> Iterator[str]:
    """Yield a line for each finding. If several lack a plugin, one last line has the command that installs them."""
    parts = []
    commands = []
    for finding in findings:
        hint, _, command = (finding.hint or "").partition(INSTALL_WITH)
        parts.append((finding, hint, command))
        if command and ";" not in command:
            commands.append(command)
    if len(commands) < 2:
        yield from map(_format_line, findings)
        return

    for finding, hint, command in parts:
        yield _format_line(replace(finding, hint=hint) if command in commands else finding)
    yield f"install the missing plugins with: {merge_install_commands(dict.fromkeys(commands))}"


def summarize_skips(findings: Iterable[Finding]) -> str | None:
    """Name on one line what offline validation has skipped, or return None if it has skipped nothing."""
    skipped = [finding for finding in findings if finding.kind is ProblemKind.SKIPPED_CHECK]
    if not skipped:
        return None
    subjects = [each.message.removeprefix(SKIPPED) for each in skipped if each.variable is None]
    if variables := sorted({each.variable for each in skipped if each.variable}):
        noun = "the variable" if len(variables) == 1 else "the variables"
        subjects.insert(0, f"{noun} {format_names(variables, _VARIABLES_SHOWN)}")
    if (more := len(subjects) - _SUBJECTS_SHOWN) > 0:
        subjects[_SUBJECTS_SHOWN:] = [f"{more} more, which --json lists"]
    return f"{format_count(len(skipped), 'check')} skipped: {'; '.join(subjects)}"


def format_advisories(findings: Iterable[Finding]) -> Iterator[str]:
    """Yield a line for the daemon's log for each advisory."""
    for finding in findings:
        if finding.severity is Severity.ADVISORY:
            yield f"{finding.file}:{finding.line}: {finding.message}" + (f"; {finding.hint}" if finding.hint else "")


def _format_line(finding: Finding) -> str:
    place = f"{finding.file}:{finding.line}:{finding.column}" if finding.line else finding.file
    parts = [place]
    if finding.path:
        parts.append(format_key_path(finding.path))
    message = finding.message
    if finding.severity is not Severity.ERROR:
        message = f"{finding.severity}: {message}"
    if finding.allowed:
        message += f"; allowed: {', '.join(finding.allowed)}"
    if finding.hint:
        message += f"; {finding.hint}"
    return "  ".join([*parts, message, f"[{finding.owner}]"])


def finding_to_json(finding: Finding) -> dict[str, object]:
    """Return the fields of a finding, as ``--format json`` shows them."""
    return {
        "file": finding.file,
        "line": finding.line,
        "column": finding.column,
        "path": format_key_path(finding.path),
        "severity": finding.severity.value,
        "message": finding.message,
        "allowed": list(finding.allowed),
        "hint": finding.hint,
        "owner": finding.owner,
    }
