"""The backends with a lease, each on a real server.

A backend has ``section(i)``, the YAML below ``cluster`` for node ``i``, and ``state``, the YAML of its state store.
``records()`` returns its claim log, and ``bound`` is the most seconds that it takes to replace a dead leader.
"""

import base64
import http.client
import json
import os
import runpy
import shutil
import signal
import ssl
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

import httpx
import pytest
import trustme
from cronstable_k8s import claim_log

from tests.integration.daemon import wait_until
from tests.live.fleet import format_time

PLUGINS = Path(__file__).parents[2] / "plugins"
TTL = 5
KUBE_APISERVER = os.environ.get("CRONSTABLE_KUBE_APISERVER")


@cache
def load_support(plugin, file):
    """Return the names of a support module in a plugin's tests."""
    return runpy.run_path(str(PLUGINS / f"cronstable-{plugin}/tests" / file))


class Directory:
    """A shared directory. With ``topology="shared"``, a takeover waits for the ttl, as on a network mount."""

    bound = TTL + 1 + max(1.0, TTL / 3)

    def __init__(self, path, topology="auto"):
        self.path = path
        self._topology = topology
        self._away = path.with_name("away")
        self.state = f"state: {{path: {path.with_name('state')}, topology: shared}}\n"
        path.mkdir(exist_ok=True)

    def section(self, i):
        where = f"    path: {self.path}\n    ttl: {TTL}\n    topology: {self._topology}\n"
        return f"  backend: filesystem\n  filesystem:\n{where}"

    def take_down(self):
        os.rename(self.path, self._away)
        self.path.write_text("")

    def bring_up(self):
        self.path.unlink()
        os.rename(self._away, self.path)

    def records(self):
        return list(self.read_numbered_records().values())

    def read_numbered_records(self):
        found = self.path.glob("default/claims/*/" + "[0-9]" * 12)
        records = {}
        for record in found:
            # The leader may trim a record at any time.
            with suppress(FileNotFoundError):
                records[int(record.name)] = record.read_bytes()
        return records


class Etcd:
    """A single etcd member that keeps its data across restarts."""

    bound = TTL + 2.0
    election = "live/leader"

    def __init__(self, binary, directory, port, peer_port):
        self._binary, self._directory = binary, directory
        self.port, self._peer_port = port, peer_port
        self.url, self.process = f"http://127.0.0.1:{port}", None
        self.state = f"state: {{backend: etcd, etcd: {{endpoints: ['{self.url}']}}}}\n"

    def section(self, i):
        where = f"    endpoints:\n      - {self.url}\n    electionName: {self.election}\n    ttl: {TTL}\n"
        return f"  backend: etcd\n  etcd:\n{where}"

    def bring_up(self):
        peer = f"http://127.0.0.1:{self._peer_port}"
        command = [self._binary, "--name", "m", "--data-dir", str(self._directory / "etcd"), "--log-level", "error"]
        command += ["--listen-client-urls", self.url, "--advertise-client-urls", self.url]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"m={peer}"]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=None)

    def take_down(self):
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait(10)

    def call(self, path, body):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=5)
        try:
            connection.request("POST", path, json.dumps(body))
            return json.loads(connection.getresponse().read())
        except OSError, http.client.HTTPException, ValueError:
            return None
        finally:
            connection.close()

    def pairs(self, key, end=b""):
        """Return the key-value pairs at ``key``, or in the range [key, end)."""
        body = {"key": base64.b64encode(key).decode(), "range_end": base64.b64encode(end).decode()}
        found = self.call("/v3/kv/range", body) or {}
        return [(base64.b64decode(kv["key"]).decode(), base64.b64decode(kv["value"])) for kv in found.get("kvs", [])]

    def values(self, key, end=b""):
        """Return the values at ``key``, or in the range [key, end)."""
        return [value for _, value in self.pairs(key, end)]

    def records(self):
        return list(self.read_numbered_records().values())

    def read_numbered_records(self):
        log = f"{self.election}/log/".encode()
        return {int(key[-12:]): value for key, value in self.pairs(log, log[:-1] + b"0")}

    @property
    def leader(self):
        """The value of the leader key."""
        return next((value.decode() for value in self.values(self.election.encode())), None)


class Apiserver:
    """An apiserver process, with the daemons' kubeconfig and direct read access to the Lease."""

    bound = TTL + 1.2
    state = ""

    def __init__(self, directory, port, token):
        self.directory, self.port, self.token, self.process = directory, port, token, None
        self.kubeconfig = directory / "kubeconfig"
        (directory / "token").write_text(token)
        self.kubeconfig.write_text(
            "current-context: c\n"
            "contexts: [{name: c, context: {cluster: c, user: u, namespace: default}}]\n"
            f"clusters: [{{name: c, cluster: {{certificate-authority: ca.pem, server: 'https://127.0.0.1:{port}'}}}}]\n"
            "users: [{name: u, user: {tokenFile: token}}]\n"
        )

    def section(self, i):
        return (
            f"  backend: kubernetes\n  kubernetes:\n    kubeconfig: {self.kubeconfig}\n    leaseName: live\n"
            f"    leaseDurationSeconds: {TTL}\n    renewDeadlineSeconds: 3.5\n    retryPeriodSeconds: 1\n"
            "    clientLibrary: http\n"
        )

    def take_down(self):
        self.process.send_signal(signal.SIGSTOP)

    def bring_up(self):
        self.process.send_signal(signal.SIGCONT)

    def lease(self):
        """Return the Lease, like ``kubectl get lease live -o json``."""
        url = f"https://127.0.0.1:{self.port}/apis/coordination.k8s.io/v1/namespaces/default/leases/live"
        tls = ssl.create_default_context(cafile=self.directory / "ca.pem")
        return httpx.get(url, headers={"authorization": f"Bearer {self.token}"}, verify=tls, trust_env=False).json()

    def records(self):
        """Return the current claim records."""
        found, damage = claim_log.decode(self.lease()["metadata"]["annotations"].get("cronstable.io/claims"))
        assert damage == ""
        return list(found.records)


class Server:
    """PostgreSQL, Redis or Consul. ``server`` is the plugin's own handle of it."""

    def __init__(self, name, server):
        self.server, self._keys = server, f"  backend: {name}\n  {name}:\n    url: '{server.url}'\n"
        self.state = "" if name == "consul" else f"state:\n{self._keys}"

    def section(self, i):
        return f"{self._keys}    ttl: {TTL}\n"


@contextmanager
def run_etcd(directory, free_ports):
    binary = shutil.which("etcd") or shutil.which("etcd", path="/usr/bin")
    if binary is None:
        pytest.skip("etcd is not installed: apt-get install etcd-server")
    server = Etcd(binary, directory, *free_ports(2))
    server.bring_up()
    try:
        wait_until(lambda: server.call("/v3/kv/range", {"key": "eA=="}), 30, "etcd to answer")
        yield server
    finally:
        server.take_down()


@contextmanager
def run_stand_in(directory, free_ports):
    """Run the Kubernetes plugin's test double as a process, with TLS and a token."""
    server = Apiserver(directory, *free_ports(1), "token")
    ca, pair = trustme.CA(), directory / "tls.pem"
    ca.cert_pem.write_to_path(directory / "ca.pem")
    ca.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair)
    command = [sys.executable, PLUGINS / "cronstable-k8s/tests/apiserver.py", f"--port={server.port}", "--token=token"]
    command += ["--cert", pair, "--key", pair, "--verbs=get,update,create,watch"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as server.process:
        try:
            assert server.process.stdout.readline() == b"ready\n"
            yield server
        finally:
            server.process.kill()


@contextmanager
def run_apiserver(directory, free_ports):
    if not KUBE_APISERVER:
        pytest.skip("kube-apiserver is not installed: make test-kubernetes")
    cluster = load_support("k8s", "servers/cluster.py")["Cluster"](directory, KUBE_APISERVER, free_ports(3))
    try:
        cluster.start_etcd()
        cluster.start_apiserver()
        cluster.wait_ready()
        server = Apiserver(directory, cluster.port, "admin-token")
        server.process = cluster.processes["apiserver"]
        yield server
    finally:
        cluster.stop()


def create_postgres(free_ports, **settings):
    """Return a context manager with a server that has not started yet."""
    server_class = load_support("postgres", "postgres_server.py")["Server"]
    if not server_class.find():
        pytest.skip(server_class.MISSING)
    return closing(server_class(*free_ports(1), **settings))


@contextmanager
def open_backend(name, directory, free_ports, *, durable=True):
    """Start the server of a backend. Kubernetes is the stand-in, or the real apiserver of ``make test-kubernetes``."""
    with ExitStack() as stack:
        match name:
            case "filesystem":
                yield Directory(directory / "shared", "shared")
            case "etcd":
                yield stack.enter_context(run_etcd(directory, free_ports))
            case "kubernetes":
                yield stack.enter_context((run_apiserver if KUBE_APISERVER else run_stand_in)(directory, free_ports))
            case "postgres":
                server = stack.enter_context(create_postgres(free_ports))
                server.start()
                yield Server(name, server)
            case _:
                server = load_support(name, "server.py")["Server"](directory, free_ports, {}, durable=durable)
                yield Server(name, stack.enter_context(server))


def on_backends(*in_ci, release=()):
    """Return a mark that runs a test with each of these as the fixture ``backend``."""
    names = [*in_ci, *(pytest.param(name, marks=pytest.mark.release) for name in release)]
    return pytest.mark.parametrize("backend", names, indirect=True)


def find_abandoned(records):
    """Return the scheduled times that these claim records list as ``claimed-not-started``."""
    skips = [skip for record in records for skip in json.loads(record).get("x", [])]
    return {format_time(datetime.fromtimestamp(at, UTC)) for _, at, reason in skips if reason == "claimed-not-started"}
