"""Executes the daemon's requests with Celery's client."""

from __future__ import annotations

from functools import partial
from typing import Final

from celery import Celery, signals
from celery.exceptions import QueueNotFound
from celery.result import denied_join_result
from kombu.exceptions import EncodeError, SerializerNotInstalled

from cronstable_celery.client.broker import SOCKET_TIMEOUT, Broker
from cronstable_celery.client.errors import Failure, explain, mask_credentials
from cronstable_celery.client.results import Results
from cronstable_celery.messages import Locate, Publish, Read, Reply, Request, Revoke

WORKER_TIMEOUT: Final = 2.0


class Session:
    """The requests for one app."""

    def __init__(self, app: Celery, broker: Broker, results: Results) -> None:
        self._app = app
        self._broker = broker
        self._results = results
        self._sending = False
        signals.before_task_publish.connect(self._note_sending, weak=False)
        # Remote control would otherwise take a pooled connection, which lacks the broker's timeouts and TLS options.
        app.control.mailbox.producer_pool = None

    def execute(self, request: Request) -> Reply:
        """Execute one request. Errors become part of the reply."""
        try:
            match request:
                case Publish():
                    return Reply(stores_result=self._publish(request))
                case Read():
                    return Reply(records=self._results.read(request.ids))
                case Locate():
                    return Reply(located=self._locate(request.ids))
                case Revoke():
                    connection = self._broker.connect().connection
                    self._app.control.revoke(request.id, terminate=True, signal=request.signal, connection=connection)
                    return Reply()
        except Failure as error:
            return Reply(str(error))
        except Exception as error:  # noqa: BLE001 - each transport has its own errors
            self._broker.close(broken=True)
            return Reply(f"the broker failed: {explain(error)}", in_doubt=True)

    def end_batch(self, more: bool) -> None:
        """Prepare for the next batch. An idle connection could die unnoticed and leave the next publish in doubt."""
        self._broker.allow_retry()
        self._results.allow_retry()
        if not more:
            self._broker.close()

    def _note_sending(self, **details: object) -> None:
        self._sending = True

    def _publish(self, request: Publish) -> bool:
        """Publish a task, and return True if its result will be stored."""
        app, producer = self._app, self._broker.connect()
        task = app.tasks.get(request.task)
        options = {**request.options, "retry": False, "timeout": SOCKET_TIMEOUT}
        ignores = options.get("ignore_result", app.conf.task_ignore_result if task is None else task.ignore_result)
        stores_result = self._results.shared and not ignores and (task is None or task.backend is app.backend)
        if stores_result:
            options["ignore_result"] = False
            self._results.announce(request.id)
        send = partial(app.send_task, request.task) if task is None else task.apply_async
        self._sending = False
        try:
            # This keeps Celery from subscribing to a result that is polled.
            with denied_join_result():
                send(request.args, request.kwargs, task_id=request.id, producer=producer, **options)
        except Exception as error:
            is_encoding = isinstance(error, EncodeError | SerializerNotInstalled)
            if self._sending and not is_encoding:
                raise
            is_plain = is_encoding or isinstance(error, TypeError | QueueNotFound)
            cause = mask_credentials(str(error)) if is_plain else explain(error)
            raise Failure(f"Celery refused the task: {cause}") from None
        if not self._sending:
            raise Failure("the task's own `apply_async` did not publish it")
        return stores_result

    def _locate(self, ids: list[str]) -> list[str]:
        connection = self._broker.connect().connection
        if not connection.supports_exchange_type("fanout"):
            return []
        workers = self._app.control.inspect(connection=connection, timeout=WORKER_TIMEOUT)
        found = {task_id for tasks in (workers.query_task(*ids) or {}).values() for task_id in tasks}
        # ``query_task`` may omit a task that waits for a retry. Only such a task is worth a second wait.
        missing = [task_id for task_id in ids if task_id not in found]
        if missing and any(record.received and not record.end for record in self._results.read(missing).values()):
            found.update(task["request"]["id"] for tasks in (workers.scheduled() or {}).values() for task in tasks)
        return list(found.intersection(ids))
