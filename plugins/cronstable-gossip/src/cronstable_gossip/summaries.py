"""Builds this node's run summaries and the entries of ``GET /fleet``. Both are for display only."""

from collections.abc import Iterable, Mapping

from cronstable.api import EpochSeconds, Host, HostSnapshot, Json, RunRecord
from cronstable_gossip.decisions import format_time
from cronstable_gossip.model import Peer
from cronstable_gossip.payload import MAX_SUMMARIES, MAX_SUMMARY_NAME_BYTES


class Summaries:
    """This node's run summaries, cached until the jobs or their runs change."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._seen: tuple[object, ...] = ()
        self._parts: dict[str, tuple[dict[str, Json], EpochSeconds | None]] = {}
        self.truncated = False
        self.version = 0

    def update(self) -> None:
        """Rebuild the summaries and increment ``version`` if the daemon's state has changed."""
        snapshot = self._host.snapshot()
        seen = (snapshot.jobs, snapshot.live, snapshot.last_runs, snapshot.next_fires)
        if len(seen) != len(self._seen) or any(a is not b for a, b in zip(seen, self._seen, strict=True)):
            self._seen = seen
            self._rebuild(snapshot)
            self.version += 1

    def render(self) -> Mapping[str, Json]:
        """Return the summaries by job, with ``scheduled_in`` counted from now."""
        at = self._host.clock.now().wall
        return {
            name: {**part, "scheduled_in": None if due is None else round(due - at, 3)}
            for name, (part, due) in self._parts.items()
        }

    def _rebuild(self, snapshot: HostSnapshot) -> None:
        names = [name for name in sorted(snapshot.jobs) if len(name.encode()) <= MAX_SUMMARY_NAME_BYTES]
        self.truncated = len(names) > MAX_SUMMARIES or len(names) < len(snapshot.jobs)
        self._parts = {}
        for name in names[:MAX_SUMMARIES]:
            last = snapshot.last_runs.get(name)
            part: dict[str, Json] = {
                "running": len(snapshot.live.get(name, ())),
                "enabled": snapshot.jobs[name].options.enabled,
                "last": None if last is None else _summarize_run(last.run),
            }
            self._parts[name] = (part, snapshot.next_fires.get(name))


def build_fleet(own: Mapping[str, Json], peers: Iterable[Peer], now: float) -> tuple[Mapping[str, Json], ...]:
    """Return the fleet entries at boot time ``now``, with ``own`` first. An unreachable peer keeps its last data."""
    entries: dict[str, Mapping[str, Json]] = {}
    for peer in peers:
        if not peer.is_self:
            entries.setdefault(peer.instance_id or f"host:{peer.host}", _build_peer_entry(peer, now))
    return own, *entries.values()


def build_own_entry(
    name: str,
    host: str,
    wall: float,
    jobs: Mapping[str, Json],
    *,
    truncated: bool,
    stats: Mapping[str, float] | None = None,
) -> Mapping[str, Json]:
    """Return this node's entry in ``GET /fleet``."""
    return {
        "node_name": name,
        "host": host,
        "self": True,
        "status": "self",
        "as_of": format_time(wall),
        "jobs": dict(jobs),
        "truncated": truncated,
        "node_stats": None if stats is None else dict(stats),
    }


def _build_peer_entry(peer: Peer, now: float) -> Mapping[str, Json]:
    age = max(0.0, now - peer.summaries_at)
    jobs: Json = None
    if peer.summaries is not None:
        jobs = {name: _advance_countdown(summary, age) for name, summary in peer.summaries.items()}
    return {
        "node_name": peer.node_name,
        "host": peer.host,
        "self": False,
        "status": peer.status.value,
        "as_of": format_time(peer.last_seen),
        "jobs": jobs,
        "truncated": peer.truncated,
        "node_stats": None if peer.stats is None else dict(peer.stats.values),
    }


def _advance_countdown(summary: Json, age: float) -> Json:
    """Subtract ``age`` seconds from a summary's countdown, stopping at zero."""
    if not isinstance(summary, Mapping):
        return summary
    due = summary.get("scheduled_in")
    return {**summary, "scheduled_in": round(max(0.0, due - age), 3)} if isinstance(due, int | float) else summary


def _summarize_run(record: RunRecord) -> Json:
    return {
        "outcome": record.outcome.value,
        "finished_at": format_time(record.finished_at),
        "duration": record.duration,
        "exit_code": record.exit_code,
    }
