"""The gossip transport over mutual TLS: both sides of its HTTP routes, and certificate rotation."""

import gzip
from asyncio.sslproto import SSLProtocol
from collections.abc import Sequence
from typing import Any, Final

import anyio
from aiohttp import web
from msgspec import Struct

from cronstable.api import Host, Seconds
from cronstable_gossip import decisions
from cronstable_gossip.certificates import TlsContexts, hash_files, load
from cronstable_gossip.client import PeerClient, Response, read_body
from cronstable_gossip.listener import Listener
from cronstable_gossip.payload import BadReport, parse_etag, unzip
from cronstable_gossip.settings import Address, TlsFiles
from cronstable_gossip.wire import Caller, Reply, Responder

CERTIFICATE_READ_TIMEOUT: Final[Seconds] = 10.0
EXPIRY_WARNING_PERIOD: Final[Seconds] = 14 * 86_400.0
EXPIRY_WARNING_INTERVAL: Final[Seconds] = 86_400.0
CERTIFICATE_LABEL: Final = "gossip"
TLS_RECORD_BYTES: Final = 16_384
MIN_GZIP_BYTES: Final = 1024
INSTANCE_HEADER: Final = "X-Cronstable-Instance"
FOLLOWER_HEADER: Final = "X-Cronstable-Follower"
JOB_SET_HEADER: Final = "X-Cronstable-Job-Set"
STATS_HEADER: Final = "X-Cronstable-Node-Stats"
CERTIFICATE_LANE: Final = "gossip"
DECISIONS_LANE: Final = "gossip-decisions"


class Timeouts(Struct, frozen=True):
    """The time limit of one request and the idle time after which a connection is closed, in seconds."""

    timeout: Seconds
    keepalive: Seconds


class TlsNetwork:
    """A ``Transport`` over real sockets. ``section`` is the configuration section that error messages name."""

    def __init__(
        self,
        host: Host,
        listen: Address,
        peers: Sequence[Address],
        tls: TlsFiles,
        instance_id: str,
        timeouts: Timeouts,
        *,
        section: str = "cluster",
    ) -> None:
        self._host = host
        self._section = section
        self._log_prefix = section.rpartition(".")[2]
        self._listen = listen
        self._peers = tuple(peers)
        self._tls = tls
        self._headers = {INSTANCE_HEADER: instance_id, "User-Agent": "cronstable", "Accept-Encoding": "gzip"}
        self._timeouts = timeouts
        self._listener: Listener | None = None
        self._responder: Responder | None = None
        self._client: PeerClient | None = None
        self._query_client: PeerClient | None = None
        self._contexts: TlsContexts | None = None
        self._is_closed = False
        self._rejected_digest: bytes | None = None
        self._last_warning: float = float("-inf")

    async def rehearse(self) -> None:
        """Check that the certificates load. Raise ``OSError`` if they do not."""
        await self._load()

    async def open(self, responder: Responder) -> None:
        """Load the certificates and start listening. Raise ``OSError`` on failure."""
        # asyncio allocates 256 KiB per TLS connection, or 12 MiB in a cluster of 25. The setting is process-wide.
        SSLProtocol.max_size = TLS_RECORD_BYTES
        self._responder, self._is_closed = responder, False
        self._contexts = await self._load()
        self._listener = Listener(self._handle, self._contexts.server, self._timeouts.timeout, self._timeouts.keepalive)
        try:
            await self._listener.open(self._listen, self._section)
        except BaseException:
            await self._listener.close()
            raise
        self._client = PeerClient(self._peers, self._timeouts.keepalive, responder.handle_hangup)
        # Queries for display have their own connections and limits, so that they never delay a poll.
        self._query_client = PeerClient(self._peers, self._timeouts.keepalive, lambda _: None)
        self._report_expiry(self._contexts)

    async def close(self) -> None:
        """Stop listening and close all connections."""
        self._responder, self._is_closed = None, True
        self._host.certificates(CERTIFICATE_LABEL, ())
        for part in (self._listener, self._client, self._query_client):
            if part is not None:
                await part.close()

    async def rotate(self) -> None:
        """Switch to changed certificate files. If they do not load, keep the current ones and warn once."""
        if self._is_closed or self._contexts is None or self._listener is None:
            return
        try:
            new_digest = await self._host.threads.run(
                lambda: hash_files(self._tls), timeout=CERTIFICATE_READ_TIMEOUT, lane=CERTIFICATE_LANE
            )
        except OSError as error:
            self._warn_unusable(b"", error)
            return
        if new_digest == self._contexts.digest:
            self._rejected_digest = None
            self._report_expiry(self._contexts)
            return
        try:
            contexts = await self._load()
        except OSError as error:
            self._warn_unusable(new_digest, error)
            return
        self._listener.replace_context(contexts.server)
        self._contexts, self._rejected_digest = contexts, None
        self._last_warning = float("-inf")
        self._host.log.info("%s: the certificates changed and are in use", self._log_prefix)
        self._report_expiry(contexts)

    def _warn_unusable(self, new_digest: bytes, error: OSError) -> None:
        if self._rejected_digest != new_digest:
            self._rejected_digest = new_digest
            self._host.log.warning(
                "%s: the changed certificates cannot be used, the old ones stay: %s", self._log_prefix, error
            )

    async def _load(self) -> TlsContexts:
        return await self._host.threads.run(
            lambda: load(self._tls, self._section), timeout=CERTIFICATE_READ_TIMEOUT, lane=CERTIFICATE_LANE
        )

    def _report_expiry(self, contexts: TlsContexts) -> None:
        self._host.certificates(CERTIFICATE_LABEL, contexts.expires)
        now = self._host.clock.now()
        if now.boot - self._last_warning < EXPIRY_WARNING_INTERVAL:
            return
        for path, at in contexts.expires:
            if at - now.wall < EXPIRY_WARNING_PERIOD:
                self._last_warning = now.boot
                days = (at - now.wall) / 86_400
                expiry = f"expires in {days:.1f} days" if days > 0 else "has expired"
                self._host.log.warning("%s: the certificate in %s %s", self._log_prefix, path, expiry)

    # -- client -------------------------------------------------------------------------------------------------------

    async def poll(
        self,
        index: int,
        etag: str | None,
        timeout: Seconds,
        *,
        is_follower: bool = False,
        job_set_id: str | None = None,
    ) -> Reply:
        """Send ``GET /peer`` to peer ``index``."""
        headers = {} if etag is None else {"If-None-Match": etag}
        if job_set_id is not None:
            headers[JOB_SET_HEADER] = job_set_id
        if is_follower:
            headers[FOLLOWER_HEADER] = "1"
        response = await self._request(self._client, "GET", index, "/peer", headers, timeout=timeout)
        body = None if response.status == 304 else _extract_body(response)
        return Reply(
            response.status, parse_etag(response.headers.get("ETag")), body, response.headers.get(STATS_HEADER)
        )

    async def push(self, index: int, body: bytes, timeout: Seconds) -> None:
        """Send ``POST /reboot-ran`` to peer ``index``."""
        headers = {"Content-Type": "application/json"}
        response = await self._request(self._client, "POST", index, "/reboot-ran", headers, data=body, timeout=timeout)
        if response.status != 204:
            raise OSError(f"answered {response.status}")

    async def fetch_decisions(self, index: int, job: str, limit: int, timeout: Seconds) -> bytes:
        """Send ``GET /decisions`` to peer ``index``. A user is waiting, so ``timeout`` includes time in the queue."""
        query, headers = {"job": job, "limit": limit}, {"Connection": "close"}
        with anyio.move_on_after(timeout):
            response = await self._request(
                self._query_client, "GET", index, "/decisions", headers, params=query, timeout=timeout
            )
            return _extract_body(response)
        raise TimeoutError("no answer in time")

    async def exchange(self, index: int, body: bytes, timeout: Seconds) -> bytes:
        """Send ``POST /runs`` to peer ``index``. ``timeout`` includes time in the queue.

        This also works after ``close``, over a connection of its own. A stopping node thus says when its runs end.
        """
        if not self._is_closed:
            return await self._exchange(self._query_client, index, body, timeout)
        client = PeerClient(self._peers, self._timeouts.keepalive, lambda _: None)
        try:
            return await self._exchange(client, index, body, timeout)
        finally:
            with anyio.move_on_after(timeout, shield=True):
                await client.close()

    async def _exchange(self, client: PeerClient | None, index: int, body: bytes, timeout: Seconds) -> bytes:
        with anyio.move_on_after(timeout):
            response = await self._request(client, "POST", index, "/runs", {}, data=body, timeout=timeout)
            return _extract_body(response)
        raise TimeoutError("no answer in time")

    async def _request(
        self, client: PeerClient | None, method: str, index: int, path: str, headers: dict[str, str], **options: Any
    ) -> Response:
        if client is None or self._contexts is None:
            raise OSError("closed")
        # aiohttp pools connections by TLS context, so it reuses none from before a rotation.
        context = self._contexts.client
        return await client.request(method, index, path, headers=self._headers | headers, ssl=context, **options)

    # -- server -------------------------------------------------------------------------------------------------------

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._responder is None:
            return web.Response(status=503)
        if request.path == "/peer" and request.method == "GET":
            return self._serve_report(request, self._responder)
        if request.path in ("/reboot-ran", "/runs") and request.method == "POST":
            return await self._serve_post(request, self._responder)
        if request.path == "/decisions" and request.method == "GET":
            return await self._serve_decisions(request, self._responder)
        return web.Response(status=405 if request.path in ("/peer", "/reboot-ran", "/decisions", "/runs") else 404)

    def _serve_report(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        instance = request.headers.get(INSTANCE_HEADER, "")
        etag = parse_etag(request.headers.get("If-None-Match"))
        instance_id = instance if len(instance) <= 64 and instance.isalnum() else None
        caller = Caller(etag, instance_id, FOLLOWER_HEADER in request.headers, request.headers.get(JOB_SET_HEADER))
        reply = responder.handle_poll(caller)
        response = web.Response(status=reply.status) if reply.body is None else _build_response(request, reply.body)
        response.headers["ETag"] = reply.etag or ""
        if reply.stats is not None:
            response.headers[STATS_HEADER] = reply.stats
        return response

    async def _serve_decisions(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        job, limit = request.query.get("job", ""), request.query.get("limit", "")
        if not decisions.can_query(job) or not limit.isascii() or not limit.isdigit() or len(limit) > 4:
            return web.Response(status=400)
        encode = responder.prepare_decisions(job, min(int(limit), decisions.MAX_DECISIONS))
        try:
            return await self._host.threads.run(
                lambda: _build_response(request, encode()), timeout=self._timeouts.timeout, lane=DECISIONS_LANE
            )
        except TimeoutError:
            return web.Response(status=503)

    async def _serve_post(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        try:
            with anyio.fail_after(self._timeouts.timeout):
                body = await read_body(request.content)
        except TimeoutError, ConnectionError:
            return web.Response(status=408)
        except BadReport:
            return web.Response(status=413)
        if request.path == "/reboot-ran":
            return web.Response(status=204 if responder.handle_push(body) else 400)
        if (runs := self._host.snapshot().cluster_runs) is None:
            return web.Response(status=404)
        try:
            return _build_response(request, await runs.answer(body))
        except ValueError:
            return web.Response(status=400)


def _extract_body(response: Response) -> bytes:
    if response.status != 200:
        raise OSError(f"answered {response.status}")
    return unzip(response.body, response.headers.get("Content-Encoding"))


def _build_response(request: web.BaseRequest, body: bytes) -> web.Response:
    """Return a JSON response that is compressed if it is long and the caller accepts that."""
    headers = {"Content-Type": "application/json"}
    if len(body) >= MIN_GZIP_BYTES and "gzip" in request.headers.get("Accept-Encoding", ""):
        body = gzip.compress(body, 1, mtime=0)
        headers["Content-Encoding"] = "gzip"
    return web.Response(headers=headers, body=body)
