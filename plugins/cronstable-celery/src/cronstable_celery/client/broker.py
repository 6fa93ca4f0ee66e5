"""The connection to an app's broker, with timeouts, publisher confirms and no repeated commands."""

from contextlib import suppress
from typing import Final

from celery import Celery
from kombu.connection import Connection
from kombu.messaging import Producer

from cronstable.api import TlsFiles
from cronstable_celery.client.errors import Failure, explain
from cronstable_celery.client.tls import build_tls_options
from cronstable_celery.settings import uses_tls

SOCKET_TIMEOUT: Final = 5

_REDIS_OPTIONS: Final = {
    "socket_timeout": SOCKET_TIMEOUT,
    "socket_connect_timeout": SOCKET_TIMEOUT,
    "retry_on_timeout": False,
}
_OPTIONS: Final[dict[str, dict[str, int]]] = {"redis": _REDIS_OPTIONS, "amqp": {"confirm_publish": True}}


class Broker:
    """Connects on demand. After a failed attempt, ``connect`` fails at once until ``allow_retry`` is called.

    ``returned`` collects the exchange and routing key of each mandatory message that reached no queue.
    """

    def __init__(self, app: Celery, tls: TlsFiles) -> None:
        self._app = app
        self._tls = tls
        urls = app.conf.broker_write_url or ""
        urls = (urls if isinstance(urls, str) else ";".join(urls)).rstrip(";")
        # Kombu's own failover would check every server against the first one's host name.
        self._urls: list[str] = [urls] if urls.startswith("sentinel") else urls.split(";")
        self._producer: Producer | None = None
        self._failure: str | None = None
        self.returned: list[tuple[str, str]] = []

    def connect(self) -> Producer:
        """Return a connected producer, or raise ``Failure``."""
        if self._producer is None and self._failure is None:
            for url in list(self._urls):
                try:
                    self._producer, self._failure = self._create_producer(self._open(url)), None
                    break
                except Exception as error:  # noqa: BLE001 - each transport has its own errors
                    self._failure = f"the broker cannot be reached: {explain(error)}"
                    self._urls.append(self._urls.pop(0))
        if self._producer is None:
            raise Failure(self._failure)
        return self._producer

    def _create_producer(self, connection: Connection) -> Producer:
        on_return = self._note_return if connection.transport.driver_type == "amqp" else None
        producer: Producer = self._app.amqp.Producer(connection, auto_declare=False, on_return=on_return)
        return producer

    def _note_return(self, error: Exception, exchange: str, routing_key: str, message: object) -> None:
        self.returned.append((exchange, routing_key))

    def _open(self, url: str) -> Connection:
        try:
            connection: Connection = self._app.connection_for_write(url, transport_options={"max_retries": 0})
        except KeyError:
            raise ModuleNotFoundError(name=f"for {url.partition('://')[0]}://") from None
        options = _OPTIONS.get(connection.transport.driver_type, {})
        connection.transport_options = {**(connection.transport_options or {}), **options}
        if uses_tls(url):
            connection.ssl = build_tls_options(url, self._tls, self._app.conf.broker_use_ssl)
        _ = connection.default_channel
        return connection

    def allow_retry(self) -> None:
        """Forget a failed attempt to connect."""
        self._failure = None

    def close(self, *, broken: bool = False) -> None:
        """Close the connection. A broken one is dropped without waiting for the broker."""
        producer, self._producer = self._producer, None
        if producer is not None:
            with suppress(Exception):
                (producer.connection.collect if broken else producer.connection.release)()
