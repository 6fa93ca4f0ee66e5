"""A worker thread gets values. It never calls a component that the event loop changes meanwhile."""

import gc
import re
import sys
from contextlib import suppress
from json import JSONDecodeError

from cronstable.testing.host import THREADS_OVERRIDE
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import job, running
from tests.terminal import _request, type_in

STREAMS = ("/events", "/jobs/{name}/logs", "/jobs/{name}/logs/text")
LIVE = re.compile(
    r"cronstable\.(daemon|engine|election)|cronstable_daemon\.(cluster_view|leaseless|monitors|audit|repairs|control)"
)


class WatchedThreads:
    """Runs each call at once, and notes which modules of the live daemon it enters."""

    def __init__(self):
        self.calls, self.entered = 0, set()

    async def run(self, call, *, timeout, lane):
        self.calls += 1
        gc.disable()  # A collection may close the generators of earlier daemons.
        sys.setprofile(self._note)
        try:
            return call()
        finally:
            sys.setprofile(None)
            gc.enable()

    def _note(self, frame, event, _):
        if LIVE.match(module := frame.f_globals.get("__name__", "")) and ".rules." not in module:
            self.entered.add(module)


@virtual
async def test_no_answer_of_the_api_reads_the_daemon_from_a_thread():
    jobs = job("invoice", onMissed="run-all"), job("charge", after="invoice")
    async with running("shared store", *jobs, failures={("invoice", 0)}) as (fleet, node):
        await fleet.wait_until(70)
        await type_in(node, "status")
        THREADS_OVERRIDE.set(threads := WatchedThreads())
        for route in node.api.routes:
            if route.method == "GET" and route.path not in STREAMS:
                with suppress(JSONDecodeError):  # Metrics and calendars are text.
                    await _request(node, "GET", f"{route.path.format(name='invoice')}?job=invoice&at={DUE}", b"", None)
        assert (threads.calls > 20, threads.entered) == (True, set())
