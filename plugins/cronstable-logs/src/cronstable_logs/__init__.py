"""The hooks of the section ``logs``. Every command imports this module, so it does not import the store."""

from collections.abc import Iterable, Mapping

from cronstable.api import Json, LogStoreBackend, Problem, Severity, hookimpl
from cronstable_logs.schema import SCHEMA
from cronstable_logs.settings import parse


@hookimpl
def cronstable_log_stores() -> Iterable[LogStoreBackend]:
    """Register the section ``logs``."""
    yield LogStoreBackend(
        name="files", factory="cronstable_logs.store:open_store", section="logs", schema=SCHEMA, parse=parse
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Warn of a ``keep`` that was probably meant as a number of days."""
    section = config.get("logs")
    if isinstance(section, dict) and isinstance(keep := section.get("keep"), int) and 0 < keep < 3600:
        message = f"logs are removed after {keep} seconds"
        yield Problem(("logs", "keep"), message, Severity.ADVISORY, hint="for days, write a length such as `30d`")
