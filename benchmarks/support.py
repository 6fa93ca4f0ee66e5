"""Helpers that several benchmarks share."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import redis
from harness import create_directory, find_free_ports, wait_for


def read_rss_mib(pid: int) -> float:
    """Return the resident memory of a process in MiB."""
    return psutil.Process(pid).memory_info().rss / 2**20


def start_etcd(data_dir: Path, *options: str) -> tuple[subprocess.Popen[bytes], str]:
    """Start a single etcd member on free ports, and return its process and client URL."""
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        client, peer = (f"http://127.0.0.1:{sock.getsockname()[1]}" for sock in (first, second))
    command = ["etcd", "--name", "m", "--data-dir", str(data_dir), "--log-level", "error", *options]
    command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
    command += ["--initial-advertise-peer-urls", peer, "--initial-cluster", f"m={peer}"]
    null = subprocess.DEVNULL
    return subprocess.Popen(command, stdin=null, stdout=null, stderr=null), client


@contextmanager
def run_redis() -> Iterator[tuple[str, Any]]:
    """Run a Redis without persistence, and yield its URL and a client."""
    (port,) = find_free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    url = f"redis://127.0.0.1:{port}"
    with (
        create_directory() as directory,
        subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process,
        redis.Redis.from_url(url) as server,
    ):

        def answers() -> bool:
            with suppress(redis.ConnectionError):
                return bool(server.ping())
            return False

        try:
            wait_for(answers, "answer from Redis", 30)
            yield url, server
        finally:
            process.kill()
