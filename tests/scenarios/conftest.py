"""The markers and the fixtures of the tests that run whole daemons on virtual time."""

from contextlib import asynccontextmanager

import pytest

from tests.daemons import DUE, REPORT, Fleet
from tests.scenarios.runners import Engine


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.scenario)


class OneJobFleet(Fleet):
    """Nodes with one job that is due at second 0. Node "a" leads then. ``setup`` names their stores."""

    def __init__(self, setup):
        election = None if "single" in setup else "claims" if "log" in setup else "lease"
        state = None if setup in ("log", "single") else "shared" if "shared" in setup else "local"
        super().__init__(election=election, state=state, lasts=20.0)
        self.setup, self.work = setup, {"command": "true", "failsWhen": {"producesStderr": False}}

    def script(self, process):
        process.stderr = b"half done, hunter2-hunter2\n"

    @property
    def reports(self):
        return [message.record for message in self.messages]

    @property
    def completed(self):
        ended = [process for process in self.starts if process.ended_at is not None and process.killed_by is None]
        return [(process.at - DUE, process.attempt) for process in sorted(ended, key=lambda p: p.ended_at)]

    @asynccontextmanager
    async def running(self, *others, **keys):
        job = {"name": "job", **self.work, "schedule": "0 * * * *", **keys}
        job["onFailure"] = {**keys.get("onFailure", {}), **REPORT}
        self.jobs = [job, *others]
        async with super().running():
            yield [await self.start(name) for name in ("a" if self.election is None else "ab")]


@pytest.fixture
def fleet(setup):
    return OneJobFleet(setup)


@pytest.fixture
def engine(fleet):
    return Engine(fleet)
