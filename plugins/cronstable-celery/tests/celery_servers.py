"""A real Redis, a real RabbitMQ and a real Celery worker on loopback."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import anyio
import pytest
import redis

from cronstable.testing.clock import VirtualClock

HERE = Path(__file__).parent


class Redis:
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
        self.process = subprocess.Popen(self._command, cwd=self.directory, stdin=subprocess.DEVNULL)
        self.wait_for(self._is_ready)
        return self

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()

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


class FastClock(VirtualClock):
    async def sleep(self, seconds):
        self.advance(seconds)
        with anyio.move_on_after(seconds / 25):
            await anyio.sleep_forever()


@contextmanager
def run_group(command, **keys):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, process_group=0, **keys) as leader:
        try:
            yield leader
        finally:
            with suppress(ProcessLookupError):
                os.killpg(leader.pid, signal.SIGKILL)


def wait_for_port(process, port):
    deadline = time.monotonic() + 120
    while process.poll() is None and time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return
        with suppress(subprocess.TimeoutExpired):
            process.wait(0.05)
    pytest.fail(f"{process.args[0]} did not become ready")


@contextmanager
def run_rabbitmq(directory, free_ports):
    """Run RabbitMQ with a port mapper of its own, and yield its URL."""
    # Debian's script on the PATH changes to another user and to the system's directories.
    binary = shutil.which("/usr/lib/rabbitmq/bin/rabbitmq-server") or shutil.which("rabbitmq-server")
    if binary is None or shutil.which("epmd") is None:
        pytest.skip("RabbitMQ is not installed: apt-get install rabbitmq-server")
    port, mapper_port, cluster_port = free_ports(3)
    (directory / "rabbitmq.conf").write_text(f"listeners.tcp.1 = 127.0.0.1:{port}\n")
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(directory),
        "LANG": "C.UTF-8",
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper_port),
        "ERL_FLAGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_DIST_PORT": str(cluster_port),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_CONF_ENV_FILE": str(directory / "no-variables"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "no-plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory),
    }
    with run_group(["epmd"], env=environment) as mapper:
        wait_for_port(mapper, mapper_port)
        with run_group([binary], cwd=directory, env=environment) as server:
            wait_for_port(server, port)
            yield f"amqp://guest:guest@127.0.0.1:{port}//"


@contextmanager
def run_worker(server, broker=None, processes=5):
    """Run a worker for shop.py, and wait until it takes tasks. ``server`` is Redis, and the default broker."""
    command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", str(processes)]
    command += ["--without-mingle", "--without-gossip", "--without-heartbeat"]
    environment = {key: value for key, value in os.environ.items() if not key.startswith("CELERY_")}
    environment |= {"SHOP_URL": server.url, "SHOP_BROKER": broker or server.url}
    with run_group(command, cwd=HERE, env=environment) as worker:
        server.wait_for(lambda: server.call("LPOP", "ready"))
        yield worker
