"""A real Redis on loopback."""

import shutil
import subprocess
import time
from contextlib import suppress

import pytest
import redis


class Server:
    def __init__(self, directory, free_ports, options, *, durable):
        binary = shutil.which("redis-server") or shutil.which("valkey-server")
        if binary is None:
            pytest.skip("Redis is not installed: apt-get install redis-server")
        self.directory, (self.port,) = directory, free_ports(1)
        self.url = f"redis://127.0.0.1:{self.port}"
        options = {"bind": "127.0.0.1", "port": self.port, "save": "", "loglevel": "warning", **options}
        self._command = [binary, "--appendonly", "yes" if durable else "no"]
        for name, value in options.items():
            self._command += [f"--{name}", str(value)]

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
                pytest.fail("Redis did not become ready")
        return result

    def call(self, *command):
        with redis.Redis.from_url(self.url, protocol=2) as client:
            return client.execute_command(*command)

    def _is_ready(self):
        with suppress(redis.ConnectionError):
            return self.call("PING")
