"""Tests that repeated deliveries to real daemons start one run."""

from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration

JOBS = """\
  - name: hook
    schedule: "@yearly"
    command: echo "$CRONSTABLE_RUN_ID at=$CRONSTABLE_SCHEDULED_AT 0" >> STAMPS
  - name: flaky
    schedule: "@yearly"
    command: echo "$CRONSTABLE_OCCURRENCE_ID $CRONSTABLE_SCHEDULED_AT $CRONSTABLE_ATTEMPT" >> STAMPS; exit 1
    onFailure: {retry: {maximumRetries: 1, initialDelay: 0.1, maximumDelay: 1, backoffMultiplier: 1}}
"""
EXCLUSIVE = """\
  - name: exclusive
    schedule: "@yearly"
    command: timeout 60 sh -c 'until [ -e STAMPS.gate ]; do sleep 0.1; done'
    concurrencyPolicy: Forbid
    concurrencyScope: cluster
"""
TIME = "2040-01-01T00:00:00Z"


@pytest.fixture
def client():
    with httpx.Client(trust_env=False, timeout=40) as client:
        yield client


@pytest.fixture
def deliver(client):
    def post(node, key=None, job="hook"):
        identity = {"headers": {"Idempotency-Key": key}} if key else {"json": {"scheduledAt": TIME}}
        return client.post(f"http://127.0.0.1:{node.port}/jobs/{job}/start", **identity)

    return post


def deliver_everywhere(deliver, nodes, key):
    """Send the key to each node twice, all at once. Return the id of the one run."""
    with ThreadPoolExecutor(6) as pool:
        answers = list(pool.map(lambda node: deliver(node, key).json(), nodes * 2))
    assert {answer.get("idempotency_scope") for answer in answers} == {"cluster"}, answers
    assert sum(not answer["duplicate"] for answer in answers) == 1
    (run_id,) = {answer["run_id"] for answer in answers}
    return run_id


def start_without_election(fleet):
    for node in fleet.nodes:
        node.config.write_text(node.config.read_text().replace(f"cluster:\n  nodeName: {node.name}\n", ""))
        node.start(hostname=node.name)  # One machine refuses a second daemon with the same jobs and state.
    wait_until(lambda: all(node.cluster() for node in fleet.nodes), 60, "the daemons")


def test_a_shared_state_store_alone_gives_one_run_and_a_refusal_frees_the_key(make_fleet, tmp_path, deliver):
    state = f"state:\n  path: {tmp_path / 'state'}\n  topology: shared\n"
    fleet = make_fleet(backend_of=lambda i: state, jobs=JOBS + EXCLUSIVE)
    start_without_election(fleet)
    wait_until(lambda: all(deliver(node, "ready").is_success for node in fleet.nodes), 30, "the store")
    for key in ("a", "b", None):
        deliver_everywhere(deliver, fleet.nodes, key)
    first, second, _ = fleet.nodes
    assert [deliver(first, "one", "exclusive").json()["duplicate"] for _ in range(2)] == [False, True]
    assert [deliver(node, "two", "exclusive").status_code for node in (first, second)] == [409, 409]
    fleet.stamps.with_name("stamps.gate").touch()
    wait_until(lambda: deliver(second, "two", "exclusive").json().get("duplicate") is False, 30, "the second run")
    wait_until(lambda: len(fleet.occurrences()) == 4, 30, "four runs")


def test_a_single_node_says_its_scope_and_a_retry_keeps_the_time(make_fleet, client, deliver):
    fleet = make_fleet(1, backend_of=lambda i: "", jobs=JOBS)
    start_without_election(fleet)
    (node,) = fleet.nodes
    answers = [deliver(node, job="flaky").json() for _ in range(2)]
    assert [(answer["duplicate"], answer["idempotency_scope"]) for answer in answers] == [
        (False, "node"),
        (True, "node"),
    ]
    wait_until(lambda: len(fleet.occurrences()) == 2, 30, "the retry")
    occurrence = fleet.occurrences()[0][0]
    assert fleet.occurrences() == [(occurrence, TIME, 0), (occurrence, TIME, 1)]
    runs = client.get(f"http://127.0.0.1:{node.port}/jobs/flaky/runs").json()["runs"]
    assert {run["scheduled_at"] for run in runs} == {"2040-01-01T00:00:00+00:00"}
