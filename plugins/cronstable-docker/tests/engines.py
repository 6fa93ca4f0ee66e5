"""A Podman of the tests' own, with one image, and a registry on the loopback interface."""

import base64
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
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import psutil
import pytest

IMAGE = "localhost/box:1"
INSTALL = "apt-get install podman runc busybox-static"
PROGRAMS = ("sh", "sleep", "cat", "setsid", "env", "id", "su", "rm", "ps", "touch")
CONFIG = """
[containers]
netns = "none"
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
tmp_dir = "{folder}/tmp"
lock_type = "file"
[network]
network_config_dir = "{folder}/networks"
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


class Podman:
    """A service whose socket, storage and configuration are all in one temporary folder."""

    image = IMAGE

    def __init__(self, folder):
        self.folder, self.socket = folder, folder / "engine.sock"
        (folder / "containers.conf").write_text(CONFIG.format(folder=folder))
        (folder / "registries.conf").write_text('[[registry]]\nlocation = "127.0.0.1"\ninsecure = true\n')
        (folder / "auth.json").write_text("{}")
        self.environ = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "DOCKER_HOST": f"unix://{self.socket}",
            "DOCKER_CONFIG": str(folder),
            "CONTAINERS_CONF": str(folder / "containers.conf"),
            "CONTAINERS_REGISTRIES_CONF": str(folder / "registries.conf"),
            "REGISTRY_AUTH_FILE": str(folder / "auth.json"),
        }
        self.command = ["podman", "--root", folder / "root", "--runroot", folder / "run", "--storage-driver", "vfs"]
        self.command += ["--cgroup-manager", "cgroupfs", "--events-backend", "file", "--runtime", "runc"]
        transport = httpx.HTTPTransport(uds=str(self.socket), limits=httpx.Limits(max_keepalive_connections=0))
        self.api = httpx.Client(transport=transport, base_url="http://podman/v1.41", timeout=120, trust_env=False)
        self.service = None

    def run(self, *arguments, stdin=b""):
        options = {"env": self.environ, "cwd": self.folder, "capture_output": True, "timeout": 120}
        return subprocess.run([*self.command, *arguments], input=stdin, check=False, **options)

    def start(self):
        command = [*self.command, "system", "service", "--time", "0", f"unix://{self.socket}"]
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        self.service = subprocess.Popen(command, env=self.environ, cwd=self.folder, **quiet)
        wait_for(self._answers, "Podman's socket")

    def _answers(self):
        if self.service.poll() is not None:
            pytest.skip(f"Podman cannot run here; as root: {INSTALL}")
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.socket)) == 0

    def kill(self):
        self.service.kill()
        self.service.wait()
        self.socket.unlink(missing_ok=True)

    def add_image(self):
        self.run("import", "--quiet", "-", IMAGE, stdin=build_layer())
        if self.run("run", "--rm", "--pull", "never", "--network", "none", IMAGE, "/bin/sh", "-c", ":").returncode:
            pytest.skip(f"Podman cannot run containers here; as root: {INSTALL}")

    def add_container(self, name, labels=None, **host_config):
        body = {"Image": IMAGE, "Cmd": ["/bin/sleep", "9999"], "Labels": labels, "Hostname": name}
        body["HostConfig"] = {"NetworkMode": "none", **host_config}
        self.api.post("/containers/create", params={"name": name}, json=body).raise_for_status()
        self.api.post(f"/containers/{name}/start").raise_for_status()

    def inspect(self, name):
        answer = self.api.get(f"/containers/{name}/json")
        return None if answer.status_code == 404 else answer.json()

    def list_containers(self):
        return {one["Names"][0][1:]: one["State"] for one in self.api.get("/containers/json?all=1").json()}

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
        self.kill()
        self.run("rm", "--all", "--force", "--volumes", "--time", "0")
        # The monitor of each exec stays for five minutes.
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                if str(self.folder / "root") in process.cmdline():
                    process.kill()


@contextmanager
def run_podman():
    if not all(map(shutil.which, ("podman", "runc", "busybox"))):
        pytest.skip(f"Podman is not installed: {INSTALL}")
    # Podman limits the length of its paths.
    with tempfile.TemporaryDirectory(prefix="podman-", dir="/tmp", ignore_cleanup_errors=True) as folder:
        podman = Podman(Path(folder))
        try:
            podman.start()
            yield podman
        finally:
            podman.close()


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
        self.wfile.write(content or b"")

    def log_message(self, *arguments):
        pass


@contextmanager
def run_registry(login):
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
    with ThreadingHTTPServer(("127.0.0.1", 0), RegistryHandler) as server:
        server.objects, server.login = objects, base64.b64encode(login.encode()).decode()
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
