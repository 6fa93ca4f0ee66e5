"""Suggests the correction for a line that is not valid YAML."""

import re
from typing import Final

from cronstable.config.pasted import name_character
from cronstable.model.redaction import contains_secret

_SHOWN_KEYS: Final = ("command", "schedule", "second", "minute", "hour", "dayOfMonth", "month", "dayOfWeek", "year")
"""The keys whose value a hint may repeat. Other values may be secrets."""
_MAX_LINE_LENGTH: Final = 2000


def suggest_fix(line: str) -> str | None:
    """Return a hint for the line on which the parser stopped, or None if it shows no common mistake."""
    if len(line) > _MAX_LINE_LENGTH:
        return None
    if line.lstrip().startswith("```"):
        return "remove the ``` lines of the Markdown code block"
    if found := re.search("[\u2018\u201c-\u201e\uff1a]", line):
        return f"YAML gives {name_character(found[0])} no meaning; type the plain character"
    if re.match(r"(?:[-\d*,/]+\s+){4}|@[a-z]+\s", line):
        return "this looks like a crontab; give the file a name that ends in .crontab"
    if found := re.match(r"[ -]*(\w+)[:=][^\s/]", line):
        return f"write a colon and a space after `{found[1]}`"
    found = re.match(r"[ -]*([\w-]+): +(\S.*)", line)
    in_braces = re.search(r"[{,] *(\w+): +([*@](?:[^,}]|,(?! ))*)", line)
    if in_braces and not (found and found[1] == "command"):
        found = in_braces
    if found is None:
        return None
    key, value = found[1], found[2].strip()
    if value[:1] in ("*", "@", "%", "`"):
        return _suggest_quotes(f"a value that starts with {value[0]} needs quotes", key, value.split(" #")[0].strip())
    if re.fullmatch(r'"[^"]*\\[^"]*"', value):
        return _suggest_quotes("a backslash starts an escape in double quotes", key, value[1:-1])
    if re.match(r"""(?:"[^"\\]*"|'[^']*'(?!')|\[ .*?\]+(?= [&|;])) *[^\s#,]|\{\{""", value):
        return _suggest_quotes("the whole value needs quotes", key, value)
    if re.match(r"""[^"'\[{#](?:(?! #).)*:(?: |$)""", value):
        return _suggest_quotes("a value that contains `: ` needs quotes", key, value)
    return None


def _suggest_quotes(reason: str, key: str, value: str) -> str:
    if key not in _SHOWN_KEYS or contains_secret(value):
        return f"{reason}: put it in single quotes"
    quoted = "'" + value.replace("'", "''") + "'" if '"' in value or "\\" in value else f'"{value}"'
    return f"{reason}: write {key}: {quoted}"
