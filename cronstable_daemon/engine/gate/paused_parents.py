"""Names the pause that has caused the skip of a child."""

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.gate.pauses import PauseTracker


def explain_paused_ancestor(loaded: LoadedConfig, pauses: PauseTracker, job: str, at: EpochSeconds) -> str | None:
    """Return who had paused the nearest ancestor that the job's occurrence ``at`` needs, and why."""
    queue = [job]
    times = {job: at}
    for name in queue:
        scopes = loaded.config.rules.scopes.get(name, ())
        for parent in (each for scope in scopes for each in scope.required):
            if parent in times or parent not in loaded.jobs:
                continue
            # A child with a schedule of its own follows an earlier occurrence of its parent.
            times[parent] = loaded.jobs[parent].schedule.prev_before(times[name] + 1) or times[name]
            if text := pauses.explain(parent, times[parent]):
                return f"{parent} was {text}"
            queue.append(parent)
    return None
