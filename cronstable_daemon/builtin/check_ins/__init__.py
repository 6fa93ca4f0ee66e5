"""The job key ``monitor``, which pings a service such as healthchecks when a run starts and ends.

Start at ``observer.py``.
"""

from collections.abc import Iterable
from typing import Final

from cronstable.api import ConfigFragment, JsonSchema, ObserverProvider, Problem, Section, hookimpl
from cronstable.builtin.sections import choice, define, flag, mapping, secret
lazy from cronstable_daemon.builtin.check_ins.settings import check_monitor


def _check_in(description: str) -> JsonSchema:
    return define(
        ["boolean", "string"], f"{description} A string is a template for the URL.", "?run={{ run_id }}", default=True
    )


SCHEMA: Final[JsonSchema] = mapping(
    "Check in with a monitoring service such as healthchecks. Only the node that runs the job checks in.",
    {"url": {"fromEnvVar": "BACKUP_CHECK_URL"}},
    url=secret("The URL to call after a success. Other check-ins append /start, /fail or /log"),
    start=_check_in("Check in when a run starts."),
    success=_check_in("Check in when a run succeeds."),
    fail=_check_in("Check in when a run fails, with the reason and the end of the output."),
    method=choice("The HTTP method. GET sends no body.", "POST", "GET"),
    untilRepaired=flag("If true, a success checks in as a failure while the job has something to repair.", False),
    log=flag("Send the end of the output of every run.", False),
    proxyFromEnvironment=flag("Use the proxy that HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY name.", False),
)


def _check(section: Section) -> Iterable[Problem]:
    return check_monitor(dict(section))


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the job key ``monitor``."""
    yield ConfigFragment(id="https://cronstable.dev/schema/check-ins", schemas={"jobs[].monitor": SCHEMA})


@hookimpl
def cronstable_run_observers() -> Iterable[ObserverProvider]:
    """Provide the observer."""
    yield ObserverProvider(
        name="check-ins", factory="cronstable_daemon.builtin.check_ins.observer:observe", key="monitor", check=_check
    )
