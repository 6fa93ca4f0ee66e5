"""A transport over the official Kubernetes client, which supports every authentication method, such as ``exec``.

Its calls block, so they run in threads. The package has no type hints and is imported by name, only here.
The package reads ``tokenFile`` only once, ignores impersonation and, in many releases, ``proxy-url``. They are handled
here instead. It also only logs the failure of a credential program, and keeps credentials that the apiserver refuses.
So the transport builds a new client in both cases. It does so too before credentials expire, because the package would
run the program inside each request of their last five minutes.
"""

import base64
import importlib
import importlib.util
import math
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import count
from typing import Final, Protocol, cast
from urllib.parse import unquote_to_bytes

import anyio
from msgspec import Struct, structs

from cronstable.api import Host, HttpByteStream, HttpResponse, HttpStream, PluginError, Reloading, Seconds
from cronstable_k8s import access
from cronstable_k8s.access import FILE_POLL_INTERVAL, Watch
from cronstable_k8s.kubeconfig import Material, Target, strip_login
from cronstable_k8s.settings import KubernetesSettings
from cronstable_k8s.transport import UNAUTHORIZED, build_headers, list_socket_options, split_lines

PACKAGE: Final = "kubernetes"
INSTALL_COMMAND: Final = "pip install 'cronstable[kubernetes]>=2.1'"
LANE: Final = "cronstable-k8s-client"

LOAD_TIMEOUT: Seconds = 20.0
"""Seconds allowed for importing the package and running a credential program."""

FIRST_LOGIN_PAUSE: Seconds = 1.0
MAX_LOGIN_PAUSE: Seconds = 15.0
"""The pause between two logins doubles up to this, until the apiserver accepts the credentials."""

RENEWAL_LEAD: Seconds = 60.0
"""Credentials are renewed so long before they expire, but not in the first half of their life."""

THREAD_GRACE: Seconds = 1.0
"""Seconds that a thread may take beyond the client's own timeout."""


class _Response(Protocol):
    """The parts of urllib3's response that are used here."""

    status: int
    headers: Mapping[str, str]
    data: bytes

    def stream(self, amt: int) -> Iterator[bytes]: ...
    def shutdown(self) -> None: ...
    def close(self) -> None: ...
    def release_conn(self) -> None: ...


class _Pool(Protocol):
    """The client's ``urllib3.PoolManager``, configured with its certificates and proxy."""

    connection_pool_kw: dict[str, object]

    def urlopen(self, method: str, url: str, **options: object) -> _Response: ...


class _Configuration(Protocol):
    """``kubernetes.client.Configuration``. In a pod, ``auth_settings`` reads the token again when needed."""

    host: str
    api_key: Mapping[str, str]
    cert_file: str | None
    verify_ssl: bool
    proxy: str | None
    no_proxy: str | None
    proxy_headers: Mapping[str, str] | None
    refresh_api_key_hook: object

    def auth_settings(self) -> Mapping[str, Mapping[str, str]]: ...


class ProgramFailed(PluginError):
    """The kubeconfig's credential program has given no credentials. Its next run may succeed."""


def is_installed() -> bool:
    """Return True if the official client is installed."""
    found = importlib.util.find_spec(PACKAGE)
    # Any folder called "kubernetes" is found as a namespace package, which has no origin.
    return found is not None and found.origin is not None


class LoadedClient(Struct, frozen=True):
    """A configured client. ``token`` is the content of the ``tokenFile``, if any. The times are Unix times."""

    pool: _Pool
    configuration: _Configuration
    token: str | None
    impersonation: tuple[tuple[str, str], ...]
    expires_at: float = math.inf
    renew_at: float = math.inf


async def connect(host: Host, settings: KubernetesSettings, lane: str = LANE) -> LibraryTransport:
    """Load the package and the credentials. Raise ``PluginError`` if either is missing.

    The failure of a credential program is no error here. The transport runs the program again for its requests.
    """
    if not is_installed():
        raise PluginError(
            f"cluster.kubernetes.clientLibrary: library, and its package is not installed: {INSTALL_COMMAND}"
        )

    def load(watch: Watch) -> LoadedClient:
        loaded = make(settings, watch)
        return loaded if loaded.expires_at == math.inf else _plan_renewal(loaded, host.clock.now().wall)

    # With a lane of its own, the credential program does not hold up the requests.
    client = Reloading(
        host, settings.section, load, lane=f"{lane}-login", timeout=LOAD_TIMEOUT, source="the client library"
    )
    with suppress(ProgramFailed):
        await client.load()
    return LibraryTransport(host, settings, client, lane)


def _plan_renewal(client: LoadedClient, now: float) -> LoadedClient:
    lifetime = client.expires_at - now
    if lifetime <= 0:
        return structs.replace(client, expires_at=math.inf)  # A clock is wrong, so only a 401 shows the expiry.
    return structs.replace(client, renew_at=client.expires_at - min(RENEWAL_LEAD, lifetime / 2))


def make(settings: KubernetesSettings, watch: Watch) -> LoadedClient:
    """Import and configure the client. Blocks, and raises ``PluginError``."""
    target = Target("") if settings.kubeconfig is None else access.read_kubeconfig(settings.kubeconfig)
    watch(access.list_paths(settings, target))
    token = None if target.token.path is None else access.read_token(target.token.path)
    config = importlib.import_module("kubernetes.config")
    api = importlib.import_module("kubernetes.client")
    configuration = api.Configuration()
    expires_at = math.inf
    try:
        if settings.kubeconfig is not None:
            expires_at = _load_kubeconfig(settings.kubeconfig, configuration)
        else:
            config.load_incluster_config(client_configuration=configuration)
            watch([configuration.ssl_ca_cert])
        if target.proxy is not None:
            _set_proxy(configuration, target.proxy)
        pool = api.ApiClient(configuration).rest_client.pool_manager
    except Exception as error:  # noqa: BLE001 - the package has no common exception type
        raise PluginError(f"{settings.section}: the client library found no credentials: {_summarize(error)}") from None
    has_credentials = bool(configuration.api_key or configuration.cert_file)
    if target.program is not None and not has_credentials:
        raise ProgramFailed(f"{settings.section}: the credential program {target.program} failed; see the log")
    _set_tls_context(pool, configuration)
    pool.connection_pool_kw["socket_options"] = list_socket_options()
    return LoadedClient(pool, configuration, token, target.impersonation, expires_at)


def _load_kubeconfig(path: str, configuration: _Configuration) -> float:
    """Do what ``load_kube_config`` does, and return the time at which the credentials expire, which it hides."""
    module = importlib.import_module("kubernetes.config.kube_config")
    files = module.KubeConfigMerger(path)
    loader = module.KubeConfigLoader(files.config, config_base_path=None, config_persister=files.save_changes)
    loader.load_and_set(configuration)
    configuration.refresh_api_key_hook = None
    return float(loader.expiry.timestamp()) if hasattr(loader, "expiry") else math.inf


def _set_proxy(configuration: _Configuration, url: str) -> None:
    configuration.proxy, configuration.no_proxy = url, None
    login = url.partition("//")[2].rpartition("@")[0]
    if login and not url.startswith("socks"):
        # urllib3 ignores the user and password in the URL of an HTTP proxy.
        encoded = base64.b64encode(unquote_to_bytes(login if ":" in login else f"{login}:")).decode()
        configuration.proxy, configuration.proxy_headers = strip_login(url), {"Proxy-Authorization": f"Basic {encoded}"}


def _set_tls_context(pool: _Pool, configuration: _Configuration) -> None:
    """Give the pool the built-in client's TLS context. That of urllib3 refuses CAs without a key identifier."""
    options = pool.connection_pool_kw
    files = (cast("str | None", options.pop(name, None)) for name in ("ca_certs", "cert_file", "key_file"))
    ca, cert, key = (Material(path=path) for path in files)
    target = Target(configuration.host, ca, cert, key, insecure=not configuration.verify_ssl)
    options["ssl_context"] = access.build_context(target)


class LibraryTransport:
    """A ``Transport`` over the official client, which is rebuilt when its files change or its credentials fail."""

    def __init__(self, host: Host, settings: KubernetesSettings, client: Reloading[LoadedClient], lane: str) -> None:
        self._host = host
        self._settings = settings
        self._client = client
        self._lane = lane
        self._stream_lanes: set[str] = set()
        self._login_lock = anyio.Lock()
        self._login_error = ""
        self._login_pause = FIRST_LOGIN_PAUSE
        self._next_login = -math.inf
        self._doubted: LoadedClient | None = None  # the client whose credentials may have expired

    @property
    def server(self) -> str:
        """The address of the apiserver."""
        # The override is not stored in the configuration, because a token refresh can reset `host`.
        return self._settings.api_server or self._client.value.configuration.host

    async def poll_files(self) -> None:
        """Reload changed files and renew the credentials, until cancelled. Keep the old client if that fails."""
        while True:
            await self._host.clock.sleep(self._find_poll_delay())
            if self._needs_login:
                await self._log_in()  # A request's deadline may be too short for the credential program.
            else:
                await self._client.refresh()

    def _find_poll_delay(self) -> Seconds:
        if not self._client.is_loaded:
            return FILE_POLL_INTERVAL
        now = self._host.clock.now()
        until_renewal = max(self._client.value.renew_at - now.wall, self._next_login - now.boot)
        return min(FILE_POLL_INTERVAL, until_renewal)

    async def require_client(self) -> LoadedClient:
        """Return the client. Raise ``OSError`` if there are no credentials, so that no request is anonymous."""
        if not self._client.is_loaded or self._host.clock.now().wall >= self._client.value.expires_at:
            await self._log_in()
        if not self._client.is_loaded:
            raise OSError(self._login_error)
        return self._client.value

    async def request(self, method: str, path: str, content: bytes = b"", *, timeout: Seconds) -> HttpResponse:
        """Send one request. A 401 proves that it was not executed, so it is then sent once more after a new login."""
        used = await self.require_client()
        try:
            answer = await self._send(method, path, content, timeout)
        except ConnectionResetError:
            self._doubted = used  # A proxy refuses an expired client certificate in the handshake, without a 401.
            raise
        await self._note_status(used, answer.status)
        if answer.status == UNAUTHORIZED and self._client.value is not used:
            answer = await self._send(method, path, content, timeout)
        return answer

    @property
    def _needs_login(self) -> bool:
        if not self._client.is_loaded:
            return True
        client = self._client.value
        return client is self._doubted or self._host.clock.now().wall >= client.renew_at

    async def _note_status(self, used: LoadedClient, status: int) -> None:
        """Log in again if the apiserver has refused the current client."""
        if used is not self._client.value:
            return
        if status == UNAUTHORIZED:
            self._doubted = used
            await self._client.refresh()  # A changed file does not wait for the pause between two logins.
            await self._log_in()
        else:
            self._doubted = None
            if not self._needs_login:  # While a renewal fails, the pause keeps growing.
                self._login_pause = FIRST_LOGIN_PAUSE

    async def _log_in(self) -> None:
        """Build a new client, which runs the credential program. Concurrent requests share one run."""
        clock = self._host.clock
        async with self._login_lock:
            if not self._needs_login or clock.now().boot < self._next_login:
                return
            try:
                await self._client.load()
            except PluginError as error:
                if str(error) != self._login_error:
                    self._host.log.warning("%s (retrying)", error)
                self._login_error = str(error)
            else:
                self._login_error = ""
            self._next_login = clock.now().boot + self._login_pause
            self._login_pause = min(2 * self._login_pause, MAX_LOGIN_PAUSE)

    async def _send(self, method: str, path: str, content: bytes, timeout: Seconds) -> HttpResponse:
        def call() -> HttpResponse:
            answer = self._call(method, path, content, (timeout, timeout))
            try:
                return HttpResponse(answer.status, _lower(answer.headers), answer.data)
            except Exception as error:  # noqa: BLE001 - urllib3, ssl and socket errors
                raise ConnectionResetError(f"the client library: {_summarize(error)}") from None
            finally:
                answer.release_conn()

        return await self._host.threads.run(call, timeout=timeout + THREAD_GRACE, lane=self._lane)

    @asynccontextmanager
    async def stream(self, path: str, *, timeout: Seconds, duration: Seconds) -> AsyncIterator[HttpStream]:
        """See ``Transport.stream``. The thread of an abandoned stream ends after ``duration`` seconds."""
        used = await self.require_client()
        open_stream = partial(self._call, "GET", path, b"", (timeout, duration + timeout))
        # Each stream has a thread lane of its own, so that no call queues behind it.
        lanes = (f"{self._lane}-stream-{number}" for number in count())
        lane = next(name for name in lanes if name not in self._stream_lanes)
        async with AsyncExitStack() as stack:
            self._stream_lanes.add(lane)
            stack.callback(self._stream_lanes.remove, lane)
            answer = await self._host.threads.run(open_stream, timeout=timeout + THREAD_GRACE, lane=lane)
            stack.push_async_callback(self._close, answer, lane)
            await self._note_status(used, answer.status)  # After a 401, the caller opens the stream again.
            pieces = self._read_pieces(answer, duration + timeout, lane)
            yield HttpByteStream(answer.status, _lower(answer.headers), split_lines(pieces), pieces)

    async def _close(self, answer: _Response, lane: str) -> None:
        # Closing waits for a blocked read. urllib3 can interrupt that read since version 2.3.
        with suppress(AttributeError, ValueError, RuntimeError, OSError):
            answer.shutdown()
        with anyio.CancelScope(shield=True), suppress(OSError):
            await self._host.threads.run(answer.close, timeout=THREAD_GRACE, lane=lane)

    async def _read_pieces(self, answer: _Response, timeout: Seconds, lane: str) -> AsyncIterator[bytes]:
        chunks = iter(answer.stream(65536))

        def read_chunk() -> bytes:
            try:
                return next(chunks, b"")
            except Exception as error:  # noqa: BLE001 - urllib3, ssl and socket errors
                raise ConnectionResetError(f"the stream broke: {_summarize(error)}") from None

        while chunk := await self._host.threads.run(read_chunk, timeout=timeout + THREAD_GRACE, lane=lane):
            yield chunk

    def _call(self, method: str, path: str, content: bytes, timeout: tuple[Seconds, Seconds]) -> _Response:
        """Send a blocking request through the pool. The package's own methods retry, and differ between versions."""
        urllib3 = importlib.import_module("urllib3")
        loaded = self._client.value
        headers = urllib3.response.HTTPHeaderDict(build_headers(method))
        for name, value in loaded.impersonation:
            # The apiserver expects UTF-8, and http.client encodes headers as Latin-1.
            headers.add(name, value.encode().decode("latin-1"))
        try:
            for auth in loaded.configuration.auth_settings().values():
                if auth["in"] == "header" and auth["value"]:
                    headers[auth["key"]] = auth["value"]
            if loaded.token is not None:
                headers["authorization"] = f"Bearer {loaded.token}"
            return loaded.pool.urlopen(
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
            is_untrusted = any(isinstance(cause, ssl.SSLCertVerificationError) for cause in error.args)
            may_be_sent = isinstance(error, urllib3.exceptions.HTTPError) and not is_untrusted
            raise (ConnectionResetError if may_be_sent else OSError)(
                f"the client library: {_summarize(error)}"
            ) from None


def _lower(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): value for name, value in headers.items()}


def _summarize(error: Exception) -> str:
    return f"{type(error).__name__}: {error}".splitlines()[0][:200]
