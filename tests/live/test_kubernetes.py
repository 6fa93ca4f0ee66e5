"""Tests failover of three real daemons on Kubernetes: a killed leader, a stopped leader and a frozen apiserver.

The apiserver is the plugin's test double, run as a process with TLS and a token. ``make test-kubernetes`` adds a real
one.
"""

from __future__ import annotations

import importlib.util
import json
import os
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx
import pytest
import trustme
from cronstable_k8s import claim_log

pytestmark = pytest.mark.integration

TESTS = Path(__file__).parents[2] / "plugins" / "cronstable-k8s" / "tests"
REAL = os.environ.get("CRONSTABLE_KUBE_APISERVER")
DURATION, RETRY = 5, 1
SLACK = 10.0
"""Extra seconds for a busy machine. These timeouts only prevent hangs and do not measure speed."""

Fleet = Any
Wait = Callable[[Callable[[], object], float, str], None]


class Apiserver:
    """An apiserver process, with the daemons' kubeconfig and direct read access to the Lease."""

    bound = DURATION + 1.2 * RETRY

    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.port = directory, port
        self.kubeconfig = directory / "kubeconfig"
        self.token_file = directory / "token"
        self.process: subprocess.Popen[bytes] | None = None

    def section(self, i: int) -> str:
        return (
            f"  backend: kubernetes\n  kubernetes:\n    kubeconfig: {self.kubeconfig}\n    leaseName: live\n"
            f"    leaseDurationSeconds: {DURATION}\n    renewDeadlineSeconds: 3.5\n    retryPeriodSeconds: {RETRY}\n"
            "    clientLibrary: http\n"
        )

    def write_kubeconfig(self, token: str) -> None:
        self.token_file.write_text(token)
        self.kubeconfig.write_text(
            "current-context: c\n"
            "contexts: [{name: c, context: {cluster: c, user: u, namespace: default}}]\n"
            "clusters: [{name: c, cluster: {certificate-authority: ca.pem, "
            f"server: 'https://127.0.0.1:{self.port}'}}}}]\n"
            "users: [{name: u, user: {tokenFile: token}}]\n"
        )

    def take_down(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)

    def bring_up(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)

    def lease(self) -> Any:
        """Return the Lease, like ``kubectl get lease live -o json``."""
        url = f"https://127.0.0.1:{self.port}/apis/coordination.k8s.io/v1/namespaces/default/leases/live"
        headers = {"authorization": f"Bearer {self.token_file.read_text()}"}
        with httpx.Client(verify=_make_tls_context(self.directory / "ca.pem"), trust_env=False) as client:
            return client.get(url, headers=headers).json()

    def records(self) -> list[bytes]:
        """Return the current claim records."""
        found, damage = claim_log.decode(self.lease()["metadata"]["annotations"].get("cronstable.io/claims"))
        assert damage == ""
        return list(found.records)


def _make_tls_context(ca: Path) -> Any:
    return ssl.create_default_context(cafile=str(ca))


def start_stand_in(directory: Path, port: int) -> Apiserver:
    server = Apiserver(directory, port)
    ca = trustme.CA()
    cert = ca.issue_cert("127.0.0.1")
    ca.cert_pem.write_to_path(str(directory / "ca.pem"))
    cert.cert_chain_pems[0].write_to_path(str(directory / "tls.pem"))
    cert.private_key_pem.write_to_path(str(directory / "tls.key"))
    server.write_kubeconfig("token-1")
    command = [sys.executable, str(TESTS / "apiserver.py"), "--port", str(port), "--token", "token-1"]
    command += ["--token", "token-2", "--cert", str(directory / "tls.pem"), "--key", str(directory / "tls.key")]
    command += ["--verbs", "get,update,create,watch"]
    server.process = subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True)
    assert server.process.stdout is not None
    assert server.process.stdout.readline() == b"ready\n"
    return server


def start_real(directory: Path, ports: list[int]) -> tuple[Apiserver, Any]:
    spec = importlib.util.spec_from_file_location("cronstable_k8s_cluster", TESTS / "servers" / "cluster.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    cluster = module.Cluster(directory, REAL, ports)
    cluster.start_etcd()
    cluster.start_apiserver()
    cluster.wait_ready()
    server = Apiserver(directory, cluster.port)
    server.write_kubeconfig("admin-token")
    server.process = cluster.processes["apiserver"]
    return server, cluster


@pytest.fixture(scope="module", params=["stand-in", "real"] if REAL else ["stand-in"])
def store(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, free_ports: Callable[[int], list[int]]
) -> Iterator[Apiserver]:
    """Start the apiserver for this module's fleet."""
    directory = tmp_path_factory.mktemp("apiserver")
    if request.param == "real":
        server, cluster = start_real(directory, free_ports(3))
        try:
            yield server
        finally:
            cluster.stop()
        return
    server = start_stand_in(directory, *free_ports(1))
    assert server.process is not None
    try:
        yield server
    finally:
        server.bring_up()
        server.process.kill()
        server.process.wait(10)
        assert server.process.stdout is not None
        server.process.stdout.close()


def expect_more_starts(fleet: Fleet, by: int) -> Callable[[], object]:
    count = len(fleet.occurrences())
    return lambda: len(fleet.occurrences()) >= count + by


def expect_elapsed(seconds: float) -> Callable[[], object]:
    at = time.monotonic() + seconds
    return lambda: time.monotonic() > at


def test_concurrent_deliveries_start_one_run_per_key(fleet: Fleet) -> None:
    keys = [key for key in "abcde" for _ in fleet.nodes]
    urls = [f"http://127.0.0.1:{node.port}/jobs/tick/start" for node in fleet.nodes] * 5
    with httpx.Client(trust_env=False, timeout=40) as client, ThreadPoolExecutor(6) as pool:
        answers = list(pool.map(lambda url, key: client.post(url, headers={"Idempotency-Key": key}).json(), urls, keys))
    assert {answer.get("idempotency_scope") for answer in answers} == {"cluster"}, answers
    assert len({answer["run_id"] for answer in answers}) == sum(not answer["duplicate"] for answer in answers) == 5


def test_each_occurrence_starts_once_across_failovers_and_an_apiserver_outage(
    fleet: Fleet, store: Apiserver, waiting: Wait, rounds: int, find_abandoned: Callable[[Any], set[str]]
) -> None:
    for _ in range(max(1, rounds // 2)):
        old = fleet.wait_for_leader(30)
        assert store.lease()["spec"]["holderIdentity"].startswith(f"{old.name}#")
        assert old.cluster()["lease"]["name"] == "live"
        old.send(signal.SIGKILL)
        old.wait(10)
        fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        waiting(expect_more_starts(fleet, 7), 30, "the new leader to catch up")
        old.start()
        fleet.wait_until_whole()

        old = fleet.wait_for_leader(30)
        before = old.log.stat().st_size
        old.send(signal.SIGTERM)
        fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        assert old.wait(20) == 0
        # The Lease was released, so the successor did not wait for it to expire.
        assert "was not released and runs out by itself" not in old.log.read_bytes()[before:].decode()
        waiting(expect_more_starts(fleet, 3), 30, "the new leader to go on")
        old.start()
        fleet.wait_until_whole()

        store.take_down()
        waiting(lambda: not fleet.leaders(), DURATION + SLACK, "the leader to step down")
        waiting(expect_elapsed(3), 10, "three seconds more")
        store.bring_up()
        fleet.wait_until_whole(store.bound + 3 * SLACK)
        waiting(expect_more_starts(fleet, 10), 30, "the missed occurrences and a few more")

    fleet.expect_each_second_once(lambda: find_abandoned(store))
    rows = [
        (int(stamp.split("/")[1]), stamp.split("/")[2]) for stamp, _, at in fleet.occurrences() if at >= fleet.since
    ]
    assert [fence for fence, _ in rows] == sorted(fence for fence, _ in rows)
    # A term that survives the outage keeps its fence, so the outage need not add one.
    assert len({fence for fence, _ in rows}) >= 2
    assert any(late == "1" for _, late in rows), "no occurrence was caught up"
    assert fleet.two_leaders_at() == []
    assert json.loads(store.records()[-1])["v"] == 1
