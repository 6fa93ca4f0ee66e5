"""A real Redis and a real Celery worker on loopback."""

import os
import runpy
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

HERE = Path(__file__).parent
Redis = runpy.run_path(str(HERE.parents[1] / "cronstable-redis/tests/server.py"))["Server"]


@contextmanager
def run_worker(server):
    """Run a worker for shop.py, and wait until it takes tasks."""
    command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", "5"]
    command += ["--without-mingle", "--without-gossip", "--without-heartbeat"]
    environment = {key: value for key, value in os.environ.items() if not key.startswith("CELERY_")}
    with subprocess.Popen(command, cwd=HERE, env=environment | {"SHOP_URL": server.url}, process_group=0) as worker:
        try:
            server.wait_for(lambda: any(client["cmd"] == "brpop" for client in server.call("CLIENT LIST")))
            yield worker
        finally:
            os.killpg(worker.pid, signal.SIGKILL)
