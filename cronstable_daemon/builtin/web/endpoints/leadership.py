"""GET /leadership: the changes of leader that this node has seen."""

from collections import deque
from typing import Final

from aiohttp import web

from cronstable.api import Host, Seconds
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.server.responses import respond_json
from cronstable_daemon.builtin.web.server.routes import get
from cronstable_daemon.http_api.cluster import LeaderChangeJson, LeadershipJson

MAX_CHANGES: Final = 200
INTERVAL: Final[Seconds] = 5.0
INTERVAL_WITHOUT_ELECTION: Final[Seconds] = 300.0


class LeadershipLog:
    """Samples the leader, because a follower gets no event when leadership moves between two other nodes."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._changes: deque[LeaderChangeJson] = deque(maxlen=MAX_CHANGES)
        self._leader: str | None = None
        self._interval = INTERVAL

    async def run(self) -> None:
        """Sample the leader until cancelled, in step with the daemon's other timers."""
        clock = self._host.clock
        while True:
            await clock.sleep(self._interval - clock.now().boot % INTERVAL)
            try:
                self._sample()
            except Exception:  # the endpoints report the error
                self._host.log.debug("web: the cluster view could not be read", exc_info=True)

    def _sample(self) -> None:
        snapshot = self._host.snapshot()
        self._interval = INTERVAL if snapshot.election_configured else INTERVAL_WITHOUT_ELECTION
        view = snapshot.cluster
        leader = view.leader if view is not None and view.elect_leader and view.distribution != SPREAD else None
        if leader != self._leader:
            self._leader = leader
            self._changes.append({"at": format_time(self._host.clock.now().wall), "leader": leader})

    @get("/leadership", "List the changes of leader that this node has seen", LeadershipJson)
    async def _get_changes(self, request: web.Request) -> web.Response:
        self._sample()
        return respond_json(LeadershipJson(changes=[*self._changes]))
