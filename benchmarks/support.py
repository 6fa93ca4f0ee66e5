"""Helpers that several benchmarks share."""

from __future__ import annotations

import socket
import subprocess
from pathlib import Path

import psutil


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
