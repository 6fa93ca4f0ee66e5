"""The gossip transport over mutual TLS: both sides of its three HTTP routes, and certificate rotation."""

from __future__ import annotations

import gzip
from asyncio.sslproto import SSLProtocol
from collections.abc import Sequence
from typing import Any, Final

import anyio
from aiohttp import web
from msgspec import Struct

from cronstable.api import Host, Seconds
from cronstable_gossip import decisions
from cronstable_gossip.certificates import Material, digest, load
from cronstable_gossip.client import PeerClient, Response, read_body
from cronstable_gossip.listener import Listener
from cronstable_gossip.payload import BadReport, sane_etag, unzip
from cronstable_gossip.settings import Address, TlsFiles
from cronstable_gossip.wire import Caller, NotTold, Reply, Responder

IO_TIMEOUT: Final[Seconds] = 10.0
EXPIRY_NOTICE: Final[Seconds] = 14 * 86_400.0
EXPIRY_REMINDER: Final[Seconds] = 86_400.0
USE: Final = "gossip"
TLS_RECORD_BYTES: Final = 16_384
MIN_GZIP_BYTES: Final = 1024
INSTANCE_HEADER: Final = "X-Cronstable-Instance"
STATS_HEADER: Final = "X-Cronstable-Node-Stats"
LANE: Final = "gossip"
DECISIONS_LANE: Final = "gossip-decisions"


class Bounds(Struct, frozen=True):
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
        bounds: Bounds,
        *,
        section: str = "cluster",
    ) -> None:
        self._host = host
        self._section = section
        self._what = section.rpartition(".")[2]
        self._listen = listen
        self._peers = tuple(peers)
        self._tls = tls
        self._headers = {INSTANCE_HEADER: instance_id, "User-Agent": "cronstable", "Accept-Encoding": "gzip"}
        self._bounds = bounds
        self._listener: Listener | None = None
        self._responder: Responder | None = None
        self._client: PeerClient | None = None
        self._decisions_client: PeerClient | None = None
        self._material: Material | None = None
        self._refused: bytes | None = None
        self._reminded: float = float("-inf")

    async def rehearse(self) -> None:
        """Check that the certificates load. Raise ``OSError`` if they do not."""
        await self._load()

    async def open(self, responder: Responder) -> None:
        """Load the certificates and start listening. Raise ``OSError`` on failure."""
        # asyncio allocates 256 KiB per TLS connection, or 12 MiB in a cluster of 25. The setting is process-wide.
        SSLProtocol.max_size = TLS_RECORD_BYTES
        self._responder = responder
        self._material = await self._load()
        self._listener = Listener(self._handle, self._material.server, self._bounds.timeout, self._bounds.keepalive)
        try:
            await self._listener.open(self._listen, self._section)
        except BaseException:
            await self._listener.close()
            raise
        self._client = PeerClient(self._peers, self._bounds.keepalive, responder.hung_up)
        # Decision queries have their own connections and limits, so that they never delay a poll.
        self._decisions_client = PeerClient(self._peers, self._bounds.keepalive, lambda _: None)
        self._remind(self._material)

    async def close(self) -> None:
        """Stop listening and close all connections."""
        self._responder = self._material = None
        self._host.certificates(USE, ())
        for part in (self._listener, self._client, self._decisions_client):
            if part is not None:
                await part.close()

    async def rotate(self) -> None:
        """Switch to changed certificate files. If they do not load, keep the current ones and warn once."""
        if self._material is None or self._listener is None:
            return
        try:
            found = await self._host.threads.run(lambda: digest(self._tls), timeout=IO_TIMEOUT, lane=LANE)
        except OSError as error:
            self._keep(b"", error)
            return
        if found == self._material.digest:
            self._refused = None
            self._remind(self._material)
            return
        try:
            material = await self._load()
        except OSError as error:
            self._keep(found, error)
            return
        self._listener.replace_context(material.server)
        self._material, self._refused = material, None
        self._reminded = float("-inf")
        self._host.log.info("%s: the certificates changed and are in use", self._what)
        self._remind(material)

    def _keep(self, found: bytes, error: OSError) -> None:
        if self._refused != found:
            self._refused = found
            self._host.log.warning(
                "%s: the changed certificates cannot be used, the old ones stay: %s", self._what, error
            )

    async def _load(self) -> Material:
        return await self._host.threads.run(lambda: load(self._tls, self._section), timeout=IO_TIMEOUT, lane=LANE)

    def _remind(self, material: Material) -> None:
        self._host.certificates(USE, material.expires)
        now = self._host.clock.now()
        if now.boot - self._reminded < EXPIRY_REMINDER:
            return
        for path, at in material.expires:
            if at - now.wall < EXPIRY_NOTICE:
                self._reminded = now.boot
                days = (at - now.wall) / 86_400
                how = f"expires in {days:.1f} days" if days > 0 else "has expired"
                self._host.log.warning("%s: the certificate in %s %s", self._what, path, how)

    # -- client -------------------------------------------------------------------------------------------------------

    async def ask(self, index: int, etag: str | None, timeout: Seconds) -> Reply:
        """Send ``GET /peer`` to peer ``index``."""
        headers = {} if etag is None else {"If-None-Match": etag}
        response = await self._request(self._client, "GET", index, "/peer", headers, timeout=timeout)
        body = None if response.status == 304 else _extract_body(response)
        return Reply(response.status, sane_etag(response.headers.get("ETag")), body, response.headers.get(STATS_HEADER))

    async def push(self, index: int, body: bytes, timeout: Seconds) -> None:
        """Send ``POST /reboot-ran`` to peer ``index``."""
        headers = {"Content-Type": "application/json"}
        response = await self._request(self._client, "POST", index, "/reboot-ran", headers, data=body, timeout=timeout)
        if response.status != 204:
            raise OSError(f"answered {response.status}")

    async def decisions(self, index: int, job: str, limit: int, timeout: Seconds) -> bytes:
        """Send ``GET /decisions`` to peer ``index``. A user is waiting, so ``timeout`` includes time in the queue."""
        query, headers = {"job": job, "limit": limit}, {"Connection": "close"}
        with anyio.move_on_after(timeout):
            response = await self._request(
                self._decisions_client, "GET", index, "/decisions", headers, params=query, timeout=timeout
            )
            if response.status == 404:
                raise NotTold("the peer has no /decisions route")
            return _extract_body(response)
        raise TimeoutError("no answer in time")

    async def _request(
        self, client: PeerClient | None, method: str, index: int, path: str, headers: dict[str, str], **options: Any
    ) -> Response:
        if client is None or self._material is None:
            raise OSError("closed")
        # aiohttp pools connections by TLS context, so it reuses none from before a rotation.
        context = self._material.client
        return await client.request(method, index, path, headers=self._headers | headers, ssl=context, **options)

    # -- server -------------------------------------------------------------------------------------------------------

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._responder is None:
            return web.Response(status=503)
        if request.path == "/peer" and request.method == "GET":
            return self._serve_report(request, self._responder)
        if request.path == "/reboot-ran" and request.method == "POST":
            return await self._receive_push(request, self._responder)
        if request.path == "/decisions" and request.method == "GET":
            return await self._serve_decisions(request, self._responder)
        return web.Response(status=405 if request.path in ("/peer", "/reboot-ran", "/decisions") else 404)

    def _serve_report(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        instance = request.headers.get(INSTANCE_HEADER, "")
        etag = sane_etag(request.headers.get("If-None-Match"))
        reply = responder.peer(Caller(etag, instance if len(instance) <= 64 and instance.isalnum() else None))
        response = web.Response(status=reply.status) if reply.body is None else _build_response(request, reply.body)
        response.headers["ETag"] = reply.etag or ""
        if reply.stats is not None:
            response.headers[STATS_HEADER] = reply.stats
        return response

    async def _serve_decisions(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        job, limit = request.query.get("job", ""), request.query.get("limit", "")
        if not decisions.askable(job) or not limit.isascii() or not limit.isdigit() or len(limit) > 4:
            return web.Response(status=400)
        encode = responder.decisions(job, min(int(limit), decisions.MOST_DECISIONS))
        try:
            return await self._host.threads.run(
                lambda: _build_response(request, encode()), timeout=self._bounds.timeout, lane=DECISIONS_LANE
            )
        except TimeoutError:
            return web.Response(status=503)

    async def _receive_push(self, request: web.BaseRequest, responder: Responder) -> web.Response:
        try:
            with anyio.fail_after(self._bounds.timeout):
                body = await read_body(request.content)
        except (TimeoutError, ConnectionError):
            return web.Response(status=408)
        except BadReport:
            return web.Response(status=413)
        return web.Response(status=204 if responder.take(body) else 400)


def _extract_body(response: Response) -> bytes:
    if response.status != 200:
        raise OSError(f"answered {response.status}")
    return unzip(response.body, response.headers.get("Content-Encoding"))


def _build_response(request: web.BaseRequest, body: bytes) -> web.Response:
    """Return a JSON response with a Content-Length. Nodes of version 2.0.0 reject chunked responses."""
    headers = {"Content-Type": "application/json"}
    if len(body) >= MIN_GZIP_BYTES and "gzip" in request.headers.get("Accept-Encoding", ""):
        body = gzip.compress(body, 1, mtime=0)
        headers["Content-Encoding"] = "gzip"
    return web.Response(headers=headers, body=body)
