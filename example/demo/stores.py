"""The demo's election backends: a directory, etcd, PostgreSQL, gossip and a fake Kubernetes API server."""

import http.client
import runpy
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

TTL = 5
FAKE_SERVER = Path(__file__).parents[2] / "plugins" / "cronstable-k8s" / "tests" / "apiserver.py"
"""A fake API server that supports only Leases. A real one is too heavy for a demo."""
POSTGRES_SERVER = Path(__file__).parents[2] / "plugins" / "cronstable-postgres" / "tests" / "postgres_server.py"
START_TIMEOUT = 30.0


class DemoError(Exception):
    """An error that ends the demo, with a message for the user."""


def spawn(command: list[str], log: Path, env: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Start a process that appends to ``log``. It gets its own session, so that Ctrl-C reaches only the demo."""
    with log.open("ab") as file:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=env, start_new_session=True
        )


class Store(Protocol):
    """An election backend. ``title`` names it, and ``hint`` shows the user how to inspect the lease."""

    title: str
    hint: str

    def render_section(self, name: str) -> str:
        """Return the backend's YAML keys for the ``cluster`` section of the node ``name``."""

    def start(self) -> None:
        """Start or resume the store, and wait until it is available."""

    def stop(self) -> None:
        """Make the store unavailable. Raise ``DemoError`` if this backend cannot do that."""

    def close(self) -> None:
        """End the store's process, if it has one."""


class Directory:
    """A shared directory."""

    title = "one shared directory"

    def __init__(self, directory: Path) -> None:
        self._path = directory / "shared"
        self.hint = f"and the nodes share {self._path}"

    def render_section(self, name: str) -> str:
        keys = f'    path: "{self._path}"\n    ttl: {TTL}\n    topology: single-node\n'
        return f"  backend: filesystem\n  filesystem:\n{keys}"

    def start(self) -> None:
        self._path.mkdir(exist_ok=True)

    def stop(self) -> None:
        raise DemoError("only a store that is a server can be taken away: make demo-etcd or demo-kubernetes")

    def close(self) -> None:
        """Do nothing, because this backend has no server process."""


class Etcd:
    """A single etcd member that keeps its data under ``directory``."""

    title = "one etcd"

    def __init__(self, directory: Path, port: int, peer_port: int) -> None:
        binary = shutil.which("etcd") or shutil.which("etcd", path="/usr/bin:/usr/local/bin")
        if binary is None:
            raise DemoError("there is no etcd on this machine: Debian has it in etcd-server, others at etcd.io")
        self._port = port
        self._log = directory / "etcd.log"
        self._url, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
        self._command = [binary, "--data-dir", str(directory / "etcd"), "--name", "demo", "--log-level", "warn"]
        self._command += ["--listen-client-urls", self._url, "--advertise-client-urls", self._url]
        self._command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        self._command += ["--initial-cluster", f"demo={peer}", "--auto-compaction-retention=1h"]
        self._process: subprocess.Popen[bytes] | None = None
        self.hint = f"who leads: etcdctl --endpoints {self._url} get --prefix cronstable/leader   log {self._log}"

    def render_section(self, name: str) -> str:
        return f"  backend: etcd\n  etcd:\n    endpoints:\n      - {self._url}\n    ttl: {TTL}\n"

    def start(self) -> None:
        if self._process is not None:
            return
        self._process = spawn(self._command, self._log)
        deadline = time.monotonic() + START_TIMEOUT
        while not self._is_healthy():
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise DemoError(f"etcd does not answer; its log is {self._log}")
            time.sleep(0.1)

    def stop(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.wait()

    def close(self) -> None:
        self.stop()

    def _is_healthy(self) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=1)
        try:
            connection.request("GET", "/health")
            return connection.getresponse().status == 200
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()


class Postgres:
    """A PostgreSQL server in a temporary directory of its own."""

    title = "one PostgreSQL"

    def __init__(self, port: int) -> None:
        try:
            server_class = runpy.run_path(str(POSTGRES_SERVER))["Server"]
            if not server_class.find():
                raise DemoError(server_class.MISSING)
            self._server = server_class(port)
        except (ImportError, OSError) as error:
            raise DemoError(f"cannot set up PostgreSQL: {error}") from None
        query = "SELECT convert_from(value, 'UTF8') FROM cronstable_keys WHERE key = 'lease'"
        self.hint = f'who leads: psql {self._server.url} -c "{query}"'

    def render_section(self, name: str) -> str:
        return f"  backend: postgres\n  postgres:\n    url: {self._server.url}\n    ttl: {TTL}\n"

    def start(self) -> None:
        try:
            self._server.start()
        except OSError as error:
            raise DemoError(f"cannot start PostgreSQL: {error}") from None

    def stop(self) -> None:
        self._server.stop()

    def close(self) -> None:
        self._server.close()


class Peers:
    """A gossip cluster with throwaway certificates. It has no store."""

    hint = "who agrees with whom: /cluster of each"

    def __init__(self, directory: Path, ports: Mapping[str, int], command: list[str], *, spread: bool) -> None:
        self.title = "gossip" + (", jobs spread across the nodes" if spread else "")
        self._ports: dict[str, int] = {}
        self._certs = directory / "certs"
        self._command = command
        self._spread = spread
        self.add(ports)

    def add(self, ports: Mapping[str, int]) -> None:
        """Add members and create their certificates. All configurations must then be rewritten."""
        done = subprocess.run(
            [*self._command, "certs", str(self._certs), *ports],
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        if done.returncode:
            raise DemoError(f"no certificates: {done.stderr.strip()}")
        self._ports |= ports

    def list_peers(self, name: str) -> dict[str, str]:
        """Return the names of the other members by address."""
        return {f"127.0.0.1:{port}": peer for peer, port in self._ports.items() if peer != name}

    def render_section(self, name: str) -> str:
        others = [f"    - host: {address}\n" for address in self.list_peers(name)]
        tls = f"{{ca: {self._certs}/ca.pem, cert: {self._certs}/{name}.pem, key: {self._certs}/{name}.key}}"
        return (
            f"  listen: 127.0.0.1:{self._ports[name]}\n  tls: {tls}\n  peers:\n{''.join(others)}"
            f"  interval: 1\n  connectTimeout: 2\n  electLeader: true\n  observability: {{}}\n"
            f"  distribution: {'spread' if self._spread else 'single-leader'}\n"
        )

    def start(self) -> None:
        """Do nothing, because this backend has no server process."""

    def stop(self) -> None:
        raise DemoError("there is no store to take away; kill (k) or freeze (s) a majority instead")

    def close(self) -> None:
        """Do nothing, because this backend has no server process."""


class Apiserver:
    """A fake API server on plain HTTP, like ``kubectl proxy``. It keeps the Lease in memory."""

    title = "one apiserver (a stand-in)"

    def __init__(self, directory: Path, port: int) -> None:
        if not FAKE_SERVER.is_file():
            raise DemoError(f"there is no {FAKE_SERVER}: the demo over an apiserver needs a whole checkout")
        self._port = port
        self._log = directory / "apiserver.log"
        self._kubeconfig = directory / "kubeconfig"
        self._kubeconfig.write_text(
            "current-context: demo\n"
            "contexts: [{name: demo, context: {cluster: demo, namespace: default}}]\n"
            f"clusters: [{{name: demo, cluster: {{server: 'http://127.0.0.1:{port}'}}}}]\n",
            encoding="utf-8",
        )
        self._process: subprocess.Popen[bytes] | None = None
        lease = f"http://127.0.0.1:{port}/apis/coordination.k8s.io/v1/namespaces/default/leases/cronstable-leader"
        self.hint = f"who leads: curl -s {lease}   log {self._log}"

    def render_section(self, name: str) -> str:
        return (
            f'  backend: kubernetes\n  kubernetes:\n    kubeconfig: "{self._kubeconfig}"\n'
            f"    leaseDurationSeconds: {TTL}\n    renewDeadlineSeconds: 3.5\n    retryPeriodSeconds: 1\n"
            "    clientLibrary: http\n"
        )

    def start(self) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGCONT)
            return
        command = [sys.executable, str(FAKE_SERVER), "--port", str(self._port), "--verbs", "get,update,create,watch"]
        self._process = spawn(command, self._log)
        deadline = time.monotonic() + START_TIMEOUT
        while b"ready" not in self._log.read_bytes():
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise DemoError(f"the apiserver does not answer; its log is {self._log}")
            time.sleep(0.1)

    def stop(self) -> None:
        """Freeze the server, because killing it would lose the Lease."""
        if self._process is not None:
            self._process.send_signal(signal.SIGSTOP)

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.send_signal(signal.SIGCONT)
            process.kill()
            process.wait()
