"""The job key ``statsd``, which sends metrics of each run over UDP. Start at ``observer.py``."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from cronstable.api import ConfigFragment, Json, JsonSchema, ObserverProvider, Problem, Severity, hookimpl
from cronstable.builtin.sections import integer, mapping

SEPARATORS: Final = re.compile(r"[:|\r\n]")

SCHEMA: Final[JsonSchema] = mapping(
    "Send the metrics of each run to a statsd server over UDP.",
    {"prefix": "cron.backup", "host": "127.0.0.1", "port": 8125},
    required=["prefix", "host", "port"],
    prefix={"type": "string", "pattern": "^[^\\r\\n:|]*$", "description": "The metric prefix, without `:` or `|`."},
    host={"type": "string"},
    port=integer("The port of the statsd server.", 8125, minimum=1, maximum=65535),
)


def check(section: Json) -> Iterator[Problem]:
    """Check the prefix of a ``statsd`` section. The schema sees it only before variables are expanded."""
    prefix = section.get("prefix") if isinstance(section, Mapping) else None
    if not isinstance(prefix, str):
        return
    if SEPARATORS.search(prefix):
        message = "has `:`, `|` or a line break, which separate metrics; `_` is sent instead"
    elif not re.fullmatch(r"[\w,=-]+(\.[\w,=-]+)*", prefix, re.ASCII):
        message = "has an empty part or a character that statsd servers drop or replace"
    else:
        return
    usable = ".".join(filter(None, re.sub(r"[^A-Za-z0-9.-]+", "_", prefix.strip()).split("."))) or "cron"
    yield Problem(("prefix",), message, Severity.ADVISORY, hint=f"write `prefix: {usable}`")


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the job key ``statsd``."""
    yield ConfigFragment(id="https://cronstable.dev/schema/statsd", schemas={"jobs[].statsd": SCHEMA})


@hookimpl
def cronstable_run_observers() -> Iterable[ObserverProvider]:
    """Provide the observer."""
    yield ObserverProvider(
        name="statsd", factory="cronstable_daemon.builtin.statsd.observer:observe", key="statsd", check=check
    )
