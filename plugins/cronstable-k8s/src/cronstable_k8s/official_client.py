"""A transport over the official Kubernetes client, which supports every authentication method, such as ``exec``.

Its calls block, so they run in threads. The package has no type hints and is imported by name, only here.
"""

from __future__ import annotations

import importlib
import importlib.util
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, NamedTuple, Protocol, cast

from cronstable.api import Host, HttpResponse, HttpStream, PluginError, Seconds
from cronstable_k8s.access import DISK_TIMEOUT_MESSAGE, FILE_POLL_INTERVAL, READ_TIMEOUT, Signature, stat_files
from cronstable_k8s.settings import KubernetesSettings

PACKAGE: Final = "kubernetes"
INSTALL_COMMAND: Final = "pip install 'cronstable[kubernetes]' cronstable-k8s"
LANE: Final = "cronstable-k8s-client"
WATCH_LANE: Final = "cronstable-k8s-watch"
"""A separate thread lane for watches, so that a renewal never queues behind one."""

LOAD_TIMEOUT: Seconds = 20.0
"""Seconds allowed for importing the package and running a credential program."""

THREAD_GRACE: Seconds = 1.0
"""Seconds that a thread may take beyond the client's own timeout."""


class _Response(Protocol):
    """The parts of urllib3's response that are used here."""

    status: int
    headers: Mapping[str, str]
    data: bytes

    def stream(self, amt: int) -> Iterator[bytes]: ...
    def close(self) -> None: ...
    def release_conn(self) -> None: ...


class _Pool(Protocol):
    """The client's ``urllib3.PoolManager``, configured with its certificates and proxy."""

    def request(self, method: str, url: str, **options: object) -> _Response: ...


class _Configuration(Protocol):
    """``kubernetes.client.Configuration``. ``auth_settings`` refreshes the token when needed."""

    host: str

    def auth_settings(self) -> Mapping[str, Mapping[str, str]]: ...


def is_installed() -> bool:
    """Return True if the official client is installed."""
    found = importlib.util.find_spec(PACKAGE)
    # Any folder called "kubernetes" is found as a namespace package, which has no origin.
    return found is not None and found.origin is not None


class LoadedClient(NamedTuple):
    """A configured client, and the signature of the kubeconfig that it was loaded from."""

    pool: _Pool
    configuration: _Configuration
    signature: Signature


async def connect(host: Host, settings: KubernetesSettings) -> LibraryTransport:
    """Load the package and the credentials. Raise ``PluginError`` if either is missing."""
    if not is_installed():
        raise PluginError(
            f"cluster.kubernetes.clientLibrary: library, and its package is not installed: {INSTALL_COMMAND}"
        )
    try:
        loaded = await host.threads.run(partial(make, settings), timeout=LOAD_TIMEOUT, lane=LANE)
    except TimeoutError:
        raise PluginError(f"cluster.kubernetes: the client library did not load within {LOAD_TIMEOUT:g} s") from None
    return LibraryTransport(host, settings, loaded)


def make(settings: KubernetesSettings) -> LoadedClient:
    """Import and configure the client. Blocks, and raises ``PluginError``."""
    # Take the signature first, so that the next check notices a change during the load.
    signature = stat_kubeconfig(settings)
    config = importlib.import_module("kubernetes.config")
    api = importlib.import_module("kubernetes.client")
    configuration = api.Configuration()
    try:
        if settings.kubeconfig is not None:
            config.load_kube_config(config_file=settings.kubeconfig, client_configuration=configuration)
        else:
            config.load_incluster_config(client_configuration=configuration)
        pool = api.ApiClient(configuration).rest_client.pool_manager
    except Exception as error:  # noqa: BLE001 - the package has no common exception type
        raise PluginError(f"cluster.kubernetes: the client library found no credentials: {_summarize(error)}") from None
    return LoadedClient(cast("_Pool", pool), cast("_Configuration", configuration), signature)


def stat_kubeconfig(settings: KubernetesSettings) -> Signature:
    """Return a signature that changes when the kubeconfig changes. Blocks."""
    return () if settings.kubeconfig is None else stat_files([settings.kubeconfig])


class LibraryTransport:
    """A ``Transport`` over the official client, which rereads tokens and certificates but not the kubeconfig."""

    def __init__(self, host: Host, settings: KubernetesSettings, loaded: LoadedClient) -> None:
        self._host = host
        self._settings = settings
        self._loaded = loaded
        self._last_error = ""

    @property
    def server(self) -> str:
        """The address of the apiserver."""
        # The override is not stored in the configuration, because each token refresh resets `host`.
        return self._settings.api_server or self._loaded.configuration.host

    async def poll_files(self) -> None:
        """Reload a changed kubeconfig periodically, until cancelled. Keep the old one if the new one fails to load."""
        while self._settings.kubeconfig is not None:
            await self._host.clock.sleep(FILE_POLL_INTERVAL)
            await self._refresh()

    async def _refresh(self) -> None:
        run, log = self._host.threads.run, self._host.log
        try:
            signature = await run(partial(stat_kubeconfig, self._settings), timeout=READ_TIMEOUT, lane=LANE)
            if signature == self._loaded.signature:
                return
            self._loaded = await run(partial(make, self._settings), timeout=LOAD_TIMEOUT, lane=LANE)
        except (TimeoutError, PluginError) as error:
            message = str(error) if isinstance(error, PluginError) else DISK_TIMEOUT_MESSAGE
            if message != self._last_error:
                log.warning("cluster: %s; the credentials loaded before stay in use", message)
            self._last_error = message
            return
        self._last_error = ""
        log.info("cluster: the credentials of cluster.kubernetes were loaded again")

    async def request(self, method: str, path: str, content: bytes = b"", *, timeout: Seconds) -> HttpResponse:
        """See ``Transport.request``."""

        def call() -> HttpResponse:
            answer = self._call(method, path, content, (timeout, timeout))
            try:
                return HttpResponse(answer.status, _lower(answer.headers), answer.data)
            except Exception as error:  # noqa: BLE001 - urllib3, ssl and socket errors
                raise ConnectionResetError(f"the client library: {_summarize(error)}") from None
            finally:
                answer.release_conn()

        return await self._host.threads.run(call, timeout=timeout + THREAD_GRACE, lane=LANE)

    @asynccontextmanager
    async def stream(self, path: str, *, timeout: Seconds, duration: Seconds) -> AsyncIterator[HttpStream]:
        """See ``Transport.stream``. The thread of an abandoned stream ends after ``duration`` seconds."""
        open_stream = partial(self._call, "GET", path, b"", (timeout, duration + timeout))
        answer = await self._host.threads.run(open_stream, timeout=timeout + THREAD_GRACE, lane=WATCH_LANE)
        try:
            yield HttpStream(answer.status, _lower(answer.headers), self._read_lines(answer, duration + timeout))
        finally:
            answer.close()

    async def _read_lines(self, answer: _Response, timeout: Seconds) -> AsyncIterator[bytes]:
        chunks, rest = iter(answer.stream(65536)), b""

        def read_chunk() -> bytes:
            try:
                return next(chunks, b"")
            except Exception as error:  # noqa: BLE001 - urllib3, ssl and socket errors
                raise OSError(f"the watch broke: {_summarize(error)}") from None

        while chunk := await self._host.threads.run(read_chunk, timeout=timeout + THREAD_GRACE, lane=WATCH_LANE):
            *lines, rest = (rest + chunk).split(b"\n")
            for line in lines:
                yield line

    def _call(self, method: str, path: str, content: bytes, timeout: tuple[Seconds, Seconds]) -> _Response:
        """Send a blocking request through the pool. The package's own methods retry, and differ between versions."""
        urllib3 = importlib.import_module("urllib3")
        loaded = self._loaded
        headers = {"accept": "application/json", "content-type": "application/json"}
        try:
            for auth in loaded.configuration.auth_settings().values():
                if auth["in"] == "header" and auth["value"]:
                    headers[auth["key"]] = auth["value"]
            return loaded.pool.request(
                method,
                self.server.rstrip("/") + path,
                body=content or None,
                headers=headers,
                timeout=urllib3.Timeout(connect=timeout[0], read=timeout[1]),
                retries=False,
                redirect=False,
                preload_content=False,
            )
        except urllib3.exceptions.NewConnectionError as error:
            raise OSError(f"the client library: {_summarize(error)}") from None
        except urllib3.exceptions.TimeoutError as error:
            raise TimeoutError(f"the client library: {_summarize(error)}") from None
        except Exception as error:  # noqa: BLE001 - urllib3's, or whatever a credential program raises
            raise OSError(f"the client library: {_summarize(error)}") from None


def _lower(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): value for name, value in headers.items()}


def _summarize(error: Exception) -> str:
    return f"{type(error).__name__}: {error}".splitlines()[0][:200]
