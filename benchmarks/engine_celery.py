"""The engine of the ``celery`` scenarios: a Redis without a worker. The benchmark stores the results itself."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import redis
from celery import Celery
from harness import create_directory, find_free_ports, wait_for
from runners import Engine

_TASK = "shop.remind"
_SUCCESS = json.dumps({"status": "SUCCESS", "result": None})


@contextmanager
def open_engine(results: bool = False) -> Iterator[Engine]:
    """Start Redis. With ``results``, it is also the result backend of both the daemon and the bare loop."""
    with _run_redis() as (url, server), Celery(broker=url, backend=url if results else None) as app:

        def send(count: int) -> None:
            for _ in range(count):
                app.send_task(_TASK, [30])

        def finish() -> None:
            ids = (json.loads(message)["headers"]["id"] for message in server.lrange("celery", 0, -1))
            server.mset({f"celery-task-meta-{task_id}": _SUCCESS for task_id in ids})
            server.delete("celery")

        def count_received() -> int:
            return int(server.info("commandstats")["cmdstat_lpush"]["calls"])

        send(1)
        section = {"task": _TASK, "args": [30], "broker": url, "resultBackend": url if results else None}
        yield Engine({"celery": section}, send, count_received, finish)


open_results_engine = partial(open_engine, results=True)


@contextmanager
def _run_redis() -> Iterator[tuple[str, Any]]:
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
