"""Runs a released daemon on each store, and saves what it has stored."""

import json
import socket
import subprocess
import tempfile
from contextlib import ExitStack, chdir, contextmanager
from pathlib import Path

import httpx

from tests.compatibility.stores import STORES
from tests.integration.daemon import wait_until
from tests.live.fleet import get

MAIN = """
import runpy, socket
socket.gethostname = lambda: "node-a"
runpy.run_module("cronstable", run_name="__main__")
"""


def find_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextmanager
def run_release(python, store, config, main=MAIN, file="cronstable.yaml"):
    """Yield the release's process and a client of its API. Kill the process at the end."""
    (port,) = find_ports(1)
    url = f"http://127.0.0.1:{port}"
    store.write_config({**config, "web": {"listen": [url]}}, file)
    with subprocess.Popen([python, "-I", "-c", main, "-c", file]) as daemon:
        try:
            wait_until(lambda: get(port, "/version"), 60, "the daemon")
            with httpx.Client(base_url=url, trust_env=False, timeout=30) as api:
                yield daemon, api
        finally:
            daemon.kill()


def record_stores(record, python, directory, *names):
    """Save the answers that ``record(python, store)`` returns, each store's raw contents, and its backup."""
    directory = Path(directory).absolute()
    directory.mkdir()
    for name in names or STORES:
        with tempfile.TemporaryDirectory() as scratch, chdir(scratch), ExitStack() as stack:
            store = STORES[name](stack, find_ports)
            text = json.dumps({**record(python, store), "contents": store.dump()}, indent=1)
            (directory / f"{name}.json").write_text(f"{text}\n")
            if "state" in store.sections:
                backup = ["state", "backup", "-c", "cronstable.yaml", directory / f"{name}.backup.jsonl"]
                subprocess.run([python, "-I", "-c", MAIN, *backup], check=True)
