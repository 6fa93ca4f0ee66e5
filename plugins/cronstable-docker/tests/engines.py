"""A Docker and a Podman of the tests' own, each with one image, and a registry on their loopback interface."""

import base64
import ctypes
import gzip
import hashlib
import io
import json
import os
import shutil
import socket
import subprocess
import tarfile
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import psutil
import pytest

IMAGE = "localhost/box:1"
INSTALL_PODMAN = "apt-get install podman runc busybox-static"
INSTALL_DOCKER = "as root, run .ci/install-docker FOLDER, and put its usr/bin and usr/sbin on PATH"
PROGRAMS = ("sh", "sleep", "cat", "setsid", "env", "id", "su", "rm", "ps", "touch", "ls", "seq", "nc")
PODMAN_CONFIG = """
[containers]
netns = "none"
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
tmp_dir = "{folder}/tmp"
lock_type = "file"
[network]
network_config_dir = "{folder}/networks"
"""
CONTAINERD_CONFIG = """
version = 2
root = "/run/containerd-root"
state = "/run/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
"""
# The first process of Docker's namespaces. Each line of its input starts the engine, and the end of its input ends
# every process and mount in them. With an empty /run, nothing in there can reach an engine of the machine.
DOCKER_SCRIPT = """
set -e
mount -t tmpfs none /run
ip link set lo up
containerd --config containerd.toml &
while read -r _; do
  rm -f /run/docker.pid
  (dockerd --config-file daemon.json --containerd /run/containerd/containerd.sock || touch failed) &
done
"""


def wait_for(condition, what):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        threading.Event().wait(0.1)
    return result


def build_layer():
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        archive.add(shutil.which("busybox"), "bin/busybox")
        for program in PROGRAMS:
            link = tarfile.TarInfo(f"bin/{program}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(link)
        users = b"root:x:0:0::/:/bin/sh\napp:x:1000:1000::/:/bin/sh\n"
        entry = tarfile.TarInfo("etc/passwd")
        entry.size = len(users)
        archive.addfile(entry, io.BytesIO(users))
    return layer.getvalue()


class PrivateEngine:
    """An engine whose socket and configuration are in a temporary folder."""

    image = IMAGE

    def __init__(self, folder):
        self.folder, self.socket = folder, folder / "engine.sock"
        self.environ = {
            "PATH": os.environ["PATH"] + ":/usr/sbin",
            "HOME": str(folder),
            "DOCKER_HOST": f"unix://{self.socket}",
            "DOCKER_CONFIG": str(folder),
        }
        transport = httpx.HTTPTransport(uds=str(self.socket), limits=httpx.Limits(max_keepalive_connections=0))
        self.api = httpx.Client(transport=transport, base_url="http://engine", timeout=120, trust_env=False)
        self.service = None

    def run(self, *arguments, stdin=b""):
        options = {"env": self.environ, "cwd": self.folder, "capture_output": True, "timeout": 120}
        return subprocess.run([*self.command, *arguments], input=stdin, check=False, **options)

    def require(self, *programs):
        if missing := [name for name in programs if not shutil.which(name, path=self.environ["PATH"])]:
            pytest.skip(f"{self.name} lacks {', '.join(missing)}: {self.install}")

    def require_memory_limits(self):
        if not self.api.get("/info").json()["MemoryLimit"]:
            pytest.skip(f"the kernel gives {self.name} no cgroup for memory")

    def wait_until_ready(self):
        def answers():
            if self.has_failed():
                pytest.skip(f"{self.name} cannot run here; it needs root, namespaces and cgroups")
            with socket.socket(socket.AF_UNIX) as probe, suppress(httpx.TransportError):
                return probe.connect_ex(str(self.socket)) == 0 and self.api.get("/_ping").is_success

        wait_for(answers, f"{self.name}'s socket")

    def add_image(self):
        self.run("import", "-", IMAGE, stdin=build_layer())
        if self.run("run", "--rm", "--pull", "never", IMAGE, "/bin/sh", "-c", ":").returncode:
            pytest.skip(f"{self.name} cannot run containers here; it needs root, namespaces, cgroups and bridges")

    def create_container(self, name, labels=None, command="exec /bin/sleep 9999", tty=False, **host_config):
        body = {"Image": IMAGE, "Cmd": ["/bin/sh", "-c", command], "Labels": labels, "Hostname": name, "Tty": tty}
        body["HostConfig"] = {"NetworkMode": "none", **host_config}
        self.api.post("/containers/create", params={"name": name}, json=body).raise_for_status()

    def add_container(self, name, labels=None, **host_config):
        self.create_container(name, labels, **host_config)
        self.api.post(f"/containers/{name}/start").raise_for_status()

    def inspect(self, name):
        answer = self.api.get(f"/containers/{name}/json")
        return None if answer.status_code == 404 else answer.json()

    def has_stopped(self, name):
        answer = self.api.get(f"/containers/{name}/json")
        if self.name == "Podman" and answer.status_code == 500:
            # Podman fails to read the cgroup of a process that has just exited.
            return False
        return not answer.raise_for_status().json()["State"]["Running"]

    def list_containers(self):
        return {one["Names"][0][1:]: one["State"] for one in self.api.get("/containers/json?all=1").json()}


class Docker(PrivateEngine):
    """It has a network, mounts and process IDs of its own, so it leaves the machine's alone."""

    name, install, command = "Docker", INSTALL_DOCKER, ("docker",)

    def start(self):
        if self.service is None:
            self.require("dockerd", "docker", "containerd", "runc", "busybox", "ip", "iptables", "ps", "unshare")
            self._configure()
            namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
            with (self.folder / "engine.log").open("wb") as log:
                options = {"env": self.environ, "cwd": self.folder, "stdout": log, "stderr": log, "bufsize": 0}
                self.service = subprocess.Popen(
                    [*namespaces, "sh", "-c", DOCKER_SCRIPT], stdin=subprocess.PIPE, **options
                )
        (self.folder / "failed").unlink(missing_ok=True)
        with suppress(BrokenPipeError):
            self.service.stdin.write(b"\n")
        self.wait_until_ready()

    def _configure(self):
        settings = {
            "hosts": [f"unix://{self.socket}", "unix:///run/docker.sock"],
            "group": "990",
            # This is in memory, because the engine syncs its files at each step.
            "data-root": "/run/docker-root",
            "cgroup-parent": f"/{self.folder.name}",
            "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 1024}},
            "live-restore": True,
            **dict.fromkeys(("iptables", "ip-forward", "ip-masq"), False),
        }
        if b"version 20." in subprocess.check_output(["dockerd", "--version"], env=self.environ):
            # This version would write the file to /etc/docker.
            settings["deprecated-key-path"] = str(self.folder / "key.json")
        (self.folder / "daemon.json").write_text(json.dumps(settings))
        (self.folder / "containerd.toml").write_text(CONTAINERD_CONFIG)
        if compose := shutil.which("docker-compose", path=self.environ["PATH"]):
            (self.folder / "cli-plugins").mkdir()
            (self.folder / "cli-plugins/docker-compose").symlink_to(compose)

    def has_failed(self):
        return self.service.poll() is not None or (self.folder / "failed").exists()

    def require_compose(self):
        if self.run("compose", "version").returncode:
            pytest.skip(f"Docker lacks Compose 2: {INSTALL_DOCKER}")

    def kill(self):
        """Kill the engine's API. Its containers go on."""
        for process in psutil.Process(self.service.pid).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                if process.name() == "dockerd":
                    process.kill()
        wait_for(self.has_failed, "the end of dockerd")

    def call_in_network(self, function):
        """Call a function in a thread that has joined the engine's network. Its sockets stay in that network."""

        def call():
            with open(f"/proc/{self.service.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return function()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(call).result()

    def list_commands(self, name):
        """Return the living processes of a container."""
        rows = self.api.get(f"/containers/{name}/top").json()["Processes"]
        return sorted(row[-1] for row in rows if "<defunct>" not in row[-1])

    def close(self):
        self.api.close()
        if self.service is not None:
            self.service.communicate()
        for root in [*Path("/sys/fs/cgroup").glob(f"*/{self.folder.name}"), Path("/sys/fs/cgroup", self.folder.name)]:
            for group, _, _ in os.walk(root, topdown=False):
                with suppress(OSError):
                    os.rmdir(group)


class Podman(PrivateEngine):
    name, install = "Podman", INSTALL_PODMAN

    def __init__(self, folder):
        super().__init__(folder)
        (folder / "containers.conf").write_text(PODMAN_CONFIG.format(folder=folder))
        (folder / "registries.conf").write_text('[[registry]]\nlocation = "127.0.0.1"\ninsecure = true\n')
        (folder / "auth.json").write_text("{}")
        self.environ |= {
            "CONTAINERS_CONF": str(folder / "containers.conf"),
            "CONTAINERS_REGISTRIES_CONF": str(folder / "registries.conf"),
            "REGISTRY_AUTH_FILE": str(folder / "auth.json"),
        }
        self.command = ["podman", "--root", folder / "root", "--runroot", folder / "run", "--storage-driver", "vfs"]
        self.command += ["--cgroup-manager", "cgroupfs", "--events-backend", "file", "--runtime", "runc"]

    def start(self):
        self.require("podman", "runc", "busybox")
        command = [*self.command, "system", "service", "--time", "0", f"unix://{self.socket}"]
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        self.service = subprocess.Popen(command, env=self.environ, cwd=self.folder, **quiet)
        self.wait_until_ready()

    def has_failed(self):
        return self.service.poll() is not None

    def kill(self):
        self.service.kill()
        self.service.wait()
        self.socket.unlink(missing_ok=True)

    def call_in_network(self, function):
        return function()

    def list_commands(self, name):
        """Return the living processes of a container, as the host sees them."""
        namespace, commands = os.readlink(f"/proc/{self.inspect(name)['State']['Pid']}/ns/pid"), []
        for process in psutil.process_iter():
            with suppress(OSError, psutil.Error):
                if os.readlink(f"/proc/{process.pid}/ns/pid") == namespace and process.cmdline():
                    commands.append(" ".join(process.cmdline()))
        return sorted(commands)

    def close(self):
        self.api.close()
        if self.service is None:
            return
        self.kill()
        self.run("rm", "--all", "--force", "--volumes", "--time", "0")
        # The monitor of each exec stays for five minutes.
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                if str(self.folder / "root") in process.cmdline():
                    process.kill()


@contextmanager
def run_engine(name):
    """Start "Docker" or "Podman", or skip the test."""
    # The engines limit the length of their paths.
    with tempfile.TemporaryDirectory(prefix="engine-", dir="/tmp", ignore_cleanup_errors=True) as folder:
        engine = {"Docker": Docker, "Podman": Podman}[name](Path(folder))
        try:
            engine.start()
            yield engine
        finally:
            engine.close()


class RegistryHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        kind, content = self.server.objects.get(self.path.rpartition("/")[2], ("", None))
        if self.headers["authorization"] != f"Basic {self.server.login}":
            self.send_response_only(401)
            self.send_header("www-authenticate", 'Basic realm="test"')
            content = b'{"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}'
        else:
            self.send_response_only(404 if content is None else 200)
        self.send_header("content-type", kind or "application/json")
        self.send_header("content-length", str(len(content or b"")))
        self.end_headers()
        self.wfile.write(content if content and self.command == "GET" else b"")

    do_HEAD = do_GET

    def log_message(self, *arguments):
        pass


@contextmanager
def run_registry(engine, login):
    """Serve the image under the tag ``private``, to the user and password ``login``. Yield the port."""

    def describe(kind, content):
        objects[digest := f"sha256:{hashlib.sha256(content).hexdigest()}"] = "application/octet-stream", content
        return {"mediaType": f"application/vnd.oci.image.{kind}", "size": len(content), "digest": digest}

    objects, layer = {"": ("", b"{}")}, build_layer()
    config = {"os": "linux", "rootfs": {"type": "layers", "diff_ids": [describe("", layer)["digest"]]}, "config": {}}
    manifest = {
        "schemaVersion": 2,
        "config": describe("config.v1+json", json.dumps(config).encode()),
        "layers": [describe("layer.v1.tar+gzip", gzip.compress(layer, 1))],
    }
    objects["private"] = "application/vnd.oci.image.manifest.v1+json", json.dumps(manifest).encode()
    objects[f"sha256:{hashlib.sha256(objects['private'][1]).hexdigest()}"] = objects["private"]
    with engine.call_in_network(lambda: ThreadingHTTPServer(("127.0.0.1", 0), RegistryHandler)) as server:
        server.objects, server.login = objects, base64.b64encode(login.encode()).decode()
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
