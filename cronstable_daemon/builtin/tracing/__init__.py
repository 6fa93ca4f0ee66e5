"""OpenTelemetry spans for runs. The ``OTEL_*`` variables configure them. Start at ``observer.py``."""

from collections.abc import Iterable

from cronstable.api import ObserverProvider, hookimpl


@hookimpl
def cronstable_run_observers() -> Iterable[ObserverProvider]:
    """Provide the observer."""
    yield ObserverProvider(name="tracing", factory="cronstable_daemon.builtin.tracing.observer:observe")
