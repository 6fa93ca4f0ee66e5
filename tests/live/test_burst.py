"""Counts a real daemon's store writes when 1,000 jobs are due at the same time."""

import json
import time

import pytest

from tests.integration.daemon import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.release]

JOBS = 1000
LEAD_TIME = 15
"""Seconds until the jobs are due. A daemon that is not ready by then starts them a minute later."""


def jobs(unfinished):
    second = int(time.time() + LEAD_TIME) % 60
    return "".join(
        f'  - name: job-{n}\n    command: ["true"]\n    schedule: "{second} * * * * * *"\n'
        f"    clusterPolicy: Leader\n    onUnfinishedClaim: {unfinished}\n"
        for n in range(JOBS)
    )


def count_claim_records(store):
    """Return the number of records with claims, or None until all claims and starts are logged."""
    claimed = started = claims = 0
    for _, data in sorted(store.read_numbered_records().items()):
        record = json.loads(data)
        claims += bool(record.get("s"))
        claimed += len(record.get("s", []))
        started += len(record.get("b", []))
        if claimed >= JOBS and started >= JOBS:
            return claims
    return None


@pytest.mark.parametrize(("backend", "unfinished"), [("filesystem", "skip"), ("etcd", "rerun")], indirect=["backend"])
def test_a_thousand_simultaneous_jobs_are_claimed_in_eighteen_writes(make_fleet, backend, unfinished):
    # On a busy machine the last starts are late, and the default limit would split them into sweeps of 100.
    catch_up = f"  catchUp:\n    limit: {JOBS}\n"
    fleet = make_fleet(1, backend_of=lambda i: backend.section(i) + catch_up, jobs=jobs(unfinished))
    fleet.start()
    wait_until(lambda: count_claim_records(backend), 150, "all claims and starts to be logged")
    # The number of writes that only log starts depends on the machine's speed. The driver's unit test counts those.
    assert count_claim_records(backend) == 18
