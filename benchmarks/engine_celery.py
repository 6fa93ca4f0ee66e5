"""The engine of the ``celery`` scenarios: a Redis without a worker. The benchmark stores the results itself."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from celery import Celery
from runners import Engine
from support import run_redis

_TASK = "shop.remind"
_SUCCESS = json.dumps({"status": "SUCCESS", "result": None})


@contextmanager
def open_engine(results: bool = False) -> Iterator[Engine]:
    """Start Redis. With ``results``, it is also the result backend of both the daemon and the bare loop."""
    with run_redis() as (url, server), Celery(broker=url, backend=url if results else None) as app:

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
