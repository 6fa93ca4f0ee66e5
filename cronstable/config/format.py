"""Formats findings as text or JSON."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Literal

from cronstable.model.finding import Finding, Severity, format_key_path


def format_findings(findings: Iterable[Finding], fmt: Literal["text", "json"] = "text") -> str:
    """Format findings as one line each or as a JSON list, without a trailing newline."""
    if fmt == "json":
        return json.dumps([_to_json(finding) for finding in findings], indent=2, ensure_ascii=False)
    return "\n".join(_format_line(finding) for finding in findings)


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


def _to_json(finding: Finding) -> dict[str, object]:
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
