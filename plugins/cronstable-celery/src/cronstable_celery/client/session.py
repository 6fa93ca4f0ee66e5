"""Executes the daemon's requests with Celery's client."""

from functools import partial
from typing import Any, Final

from celery import Celery, signals
from celery.exceptions import QueueNotFound
from celery.result import denied_join_result
from kombu.exceptions import EncodeError, SerializerNotInstalled

from cronstable_celery.client.broker import SOCKET_TIMEOUT, Broker
from cronstable_celery.client.errors import Failure, explain, mask_credentials
from cronstable_celery.client.results import Results
from cronstable_celery.messages import Describe, Locate, Publish, Read, Reply, Request, Revoke

WORKER_TIMEOUT: Final = 2.0
AMQP_NOT_FOUND: Final = 404


def _refuse_route(cause: str) -> Failure:
    remedy = "check `queue`, `options.exchange`, `options.routing_key` and the app's routes"
    return Failure(f"the broker cannot route the task: {cause}; {remedy}")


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
                case Describe():
                    return Reply(stores_result=self._stores_result(request.task, request.options))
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

    def _stores_result(self, name: str, options: dict[str, Any]) -> bool:
        app = self._app
        task = app.tasks.get(name)
        ignores = options.get("ignore_result", app.conf.task_ignore_result if task is None else task.ignore_result)
        return self._results.shared and not ignores and (task is None or task.backend is app.backend)

    def _publish(self, request: Publish) -> bool:
        """Publish a task, and return True if its result will be stored."""
        app, producer = self._app, self._broker.connect()
        task = app.tasks.get(request.task)
        options = {**request.options, "retry": False, "timeout": SOCKET_TIMEOUT}
        if producer.on_return:
            # RabbitMQ also confirms a message that reaches no queue. With this flag, it returns the message first.
            options["mandatory"] = True
        if stores_result := self._stores_result(request.task, options):
            options["ignore_result"] = False
            self._results.announce(request.id, request.keep)
        send = partial(app.send_task, request.task) if task is None else task.apply_async
        self._sending = False
        self._broker.returned.clear()
        try:
            # This keeps Celery from subscribing to a result that is polled.
            with denied_join_result():
                send(request.args, request.kwargs, task_id=request.id, producer=producer, **options)
        except Exception as error:
            if getattr(error, "reply_code", None) == AMQP_NOT_FOUND:
                self._broker.close(broken=True)
                raise _refuse_route(getattr(error, "reply_text", "")) from None
            is_encoding = isinstance(error, EncodeError | SerializerNotInstalled)
            if self._sending and not is_encoding:
                raise
            is_plain = is_encoding or isinstance(error, TypeError | QueueNotFound)
            cause = mask_credentials(str(error)) if is_plain else explain(error)
            raise Failure(f"Celery refused the task: {cause}") from None
        if not self._sending:
            raise Failure("the task's own `apply_async` did not publish it")
        if self._broker.returned:
            exchange, key = self._broker.returned[0]
            raise _refuse_route(f"the exchange {exchange!r} has no queue for the routing key {key!r}")
        return stores_result

    def _locate(self, ids: list[str]) -> list[str]:
        connection = self._broker.connect().connection
        if not connection.supports_exchange_type("fanout"):
            return []
        inspect = partial(self._app.control.inspect, connection=connection, timeout=WORKER_TIMEOUT)
        answers = inspect().query_task(*ids) or {}
        found = {task_id for tasks in answers.values() for task_id in tasks}
        # ``query_task`` may omit a task that waits for its countdown or a retry.
        if answers and not found.issuperset(ids):
            waiting = inspect(limit=len(answers)).scheduled() or {}
            found.update(task["request"]["id"] for tasks in waiting.values() for task in tasks)
        return list(found.intersection(ids))
