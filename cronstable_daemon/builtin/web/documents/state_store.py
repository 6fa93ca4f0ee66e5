"""GET /state: the status of the state store, without its contents."""

from cronstable.api import StateStatus
from cronstable_daemon.http_api.node import StateJson


def describe_state(state: StateStatus) -> StateJson:
    """Return the state store's status and its counters since the daemon started."""
    info = state.info
    return {
        "backend": state.backend,
        "open": info is not None and state.error is None,
        "topology": None if info is None else info.topology.value,
        "location": None if info is None else info.location,
        "error": state.error,
        "on_store_unavailable": "fail-closed" if state.fail_closed else "degrade",
        "max_runs_per_job": state.max_runs_per_job,
        "pending_writes": state.pending,
        "dropped_writes": dict(state.dropped),
        "operations": {
            name: {"count": totals.count, "errors": totals.errors, "seconds": round(totals.seconds, 6)}
            for name, totals in state.operations.items()
        },
        "throttled": {"count": state.throttled, "seconds": round(state.throttle_wait, 6)},
        "workers": {"capacity": state.workers, "inflight": state.inflight, "peak": state.peak},
    }
