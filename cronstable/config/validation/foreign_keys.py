"""Hints for the keys of cronstable 1.x, an unrelated project of the same name. They apply only to unknown keys."""

from typing import Final

from cronstable.model.finding import KeyPath

_INSTEAD: Final = {
    "dags": "here each step is a job with its own `command`, and `after` puts them in order",
    "mcp": "here tools read and start jobs through the HTTP API, which `web.listen` turns on",
    "push": "here messages go through a reporter under `report`, such as `webhook` or `mail`",
    "secrets": "here a command gets secrets from `env_file` or `environment`, an HTTP job from `http.secrets`, "
    "and a setting such as a password from `fromFile` or `fromEnvVar`",
    "resourceLimits": "here `executionTimeout` limits the time and `priority` sets the CPU priority; "
    "for other limits, use `ulimit` or `prlimit` in the `command`",
    "eventlog": "here `logging` sends the daemon's log to a handler such as syslog, "
    "and the `shell` reporter runs a command for a job's result",
    "bonjour": "here the daemon does not announce itself, so give clients the address in `web.listen`",
    "jobApi": "here jobs have no access to the state store, so keep their data in a file or database; "
    "CRONSTABLE_OCCURRENCE_ID can serve as an idempotency key",
}
_SECTIONS: Final = frozenset({"jobs", "defaults", "web", "state", "cluster", "notify", "report"})
"""The mappings, besides the file itself, in which the hints apply. Elsewhere such a key is more likely a typo."""


def explain_foreign_key(path: KeyPath) -> str | None:
    """Return the hint for the unknown key at ``path``, or None if it is not a key of the other project."""
    *parents, key = (part for part in path if isinstance(part, str))
    if key not in _INSTEAD or (parents and parents[-1] not in _SECTIONS):
        return None
    return f"`{key}` is a key of cronstable 1.x, a different project with the same name; {_INSTEAD[key]}"
