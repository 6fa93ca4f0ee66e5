"""A real Consul on loopback."""

import http.client
import json
import shutil
import subprocess
import time
from contextlib import closing, suppress

import pytest


class Server:
    def __init__(self, directory, free_ports, options, *, durable):
        binary = shutil.which("consul")
        if binary is None:
            pytest.skip("Consul is not on PATH: micromamba install -c conda-forge consul")
        self.directory, (self.port, rpc, serf) = directory, free_ports(3)
        self.url = f"http://127.0.0.1:{self.port}"
        ports = {"http": self.port, "server": rpc, "serf_lan": serf, "serf_wan": -1, "dns": -1, "grpc": -1}
        config = {
            **options,
            "bind_addr": "127.0.0.1",
            "client_addr": "127.0.0.1",
            "ports": ports | options.get("ports", {}),
            "disable_update_check": True,
            "connect": {"enabled": False},
            "performance": {"raft_multiplier": 1},
            "log_level": "err",
        }
        (directory / "consul.json").write_text(json.dumps(config))
        mode = ["-server", "-bootstrap", "-data-dir=data"] if durable else ["-dev"]
        self._command = [binary, "agent", "-config-file=consul.json", *mode]

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()

    def start(self):
        self.process = subprocess.Popen(self._command, cwd=self.directory, stdin=subprocess.DEVNULL)
        self.wait_for(self._is_ready)

    def wait_for(self, condition):
        """Return the first true result of ``condition``. Fail after a minute, or if the server ends."""
        deadline = time.monotonic() + 60
        while not (result := condition()):
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(0.05)
            if self.process.returncode is not None or time.monotonic() > deadline:
                self.__exit__()
                pytest.fail("Consul did not become ready")
        return result

    def call(self, method, path, body=None, token=""):
        """Return the decoded answer, or None unless its status is 200."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)) as connection:
            connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Consul-Token": token})
            with connection.getresponse() as response:
                return json.load(response) if response.status == 200 else None

    def _is_ready(self):
        with suppress(OSError):
            return self.call("GET", "status/leader")
