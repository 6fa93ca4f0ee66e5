"""Jobs with various policies, scheduled often enough to exercise a cluster in a few simulated minutes."""

import os
from collections.abc import Callable
from datetime import UTC

import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy
from cronstable.testing.sim import ALL_KINDS, Setup

RETRY: dict[str, Json] = {
    "onFailure": {"retry": {"maximumRetries": 2, "initialDelay": 1}},
    "onUnfinishedClaim": "rerun",
}


def _job(name: str, schedule: str, options: JobOptions) -> Job:
    return Job(name, "true", Schedule.parse(schedule, job_name=name, zone=UTC), options)


@pytest.fixture(scope="session")
def jobs() -> tuple[Job, ...]:
    return (
        _job("sec", "*/5 * * * * * *", JobOptions()),
        _job("min", "* * * * *", JobOptions()),
        _job("forbid", "*/10 * * * * * *", JobOptions(concurrency_policy=ConcurrencyPolicy.FORBID)),
        _job("prefer", "*/15 * * * * * *", JobOptions(cluster_policy=ClusterPolicy.PREFER_LEADER)),
        _job(
            "replace",
            "*/20 * * * * * *",
            JobOptions(concurrency_policy=ConcurrencyPolicy.REPLACE, kill_timeout=2.0),
        ),
        _job("again", "*/7 * * * * * *", JobOptions(raw=RETRY)),
    )


@pytest.fixture(scope="session")
def make_setup(jobs: tuple[Job, ...]) -> Callable[..., Setup]:
    """Return a factory of setups: four minutes on three nodes with frequent faults."""

    def make(seed: int | str, **more: object) -> Setup:
        given = {"backend": "filesystem", "seconds": 240.0, "kinds": ALL_KINDS, "every": 15.0, **more}
        return Setup(jobs, seed=str(seed), **given)

    return make


@pytest.fixture(scope="session")
def seeds() -> int:
    """The number of seeds to try on each backend. ``make endurance`` raises it."""
    return int(os.environ.get("CRONSTABLE_SIM_SEEDS", "8"))
