"""Transactions and blocking queries of Consul's HTTP API."""

import re
from collections.abc import Sequence
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct, field

from cronstable.api import Host, HttpResponse, Seconds, StoreFull, TlsLoader
from cronstable_consul.settings import Settings

MAX_BODY: Final = 512 * 1024
"""Consul's default limit for a transaction. Above it, Consul may hang up without giving the reason."""

SIZE_REMEDY: Final = "raise Consul's limits kv_max_value_size and txn_max_req_len, or the body limit of its proxy"

WAIT_SHARE: Final = 16 / 17
"""The share of a timeout that a blocking query asks for. Consul adds up to a sixteenth at random."""


class ConsulError(Exception):
    """Consul refused a request, or its answer is not usable."""


class StaleIndex(ConsulError):
    """A transaction was rolled back because its check-and-set failed."""


class Operation(Struct, frozen=True, rename="pascal", omit_defaults=True):
    """One step of a transaction. A ``cas`` with index 0 requires an absent key."""

    verb: str
    key: str
    value: bytes | None = None
    index: int | None = None


class Pair(Struct, frozen=True, rename="pascal"):
    """A stored key. ``value`` is None if it is empty, and in the answer to a write."""

    key: str
    modify_index: int
    value: bytes | None = None


class _Result(Struct):
    pair: Pair = field(name="KV")


class _Failure(Struct, rename="pascal"):
    what: str


class _Outcome(Struct, rename="pascal"):
    results: list[_Result] | None
    errors: list[_Failure] | None = None


class Client:
    """Sends each request once. All reads are consistent: Consul's leader confirms them with a quorum."""

    def __init__(self, host: Host, settings: Settings, timeout: Seconds) -> None:
        self._host = host
        self._settings = settings
        self._timeout = timeout
        self._tls = TlsLoader(settings.tls, host, "cluster.consul")

    async def transact(self, operations: Sequence[Operation]) -> dict[str, Pair]:
        """Run at most 64 operations atomically, and return the pairs that they read or wrote."""
        body = msgspec.json.encode([{"KV": operation} for operation in operations])
        if len(body) > MAX_BODY:
            raise StoreFull(f"a transaction of {len(body)} bytes is too large for Consul, which takes {MAX_BODY}")
        response = await self._request("PUT", "txn", body=body, accept=(200, 409))
        outcome = _decode(response, _Outcome)
        if response.status == 200 and not outcome.errors:
            return {result.pair.key: result.pair for result in outcome.results or ()}
        reason = outcome.errors[0].what if outcome.errors else "no reason given"
        if reason.endswith("index is stale"):
            raise StaleIndex(reason)
        if "Permission denied" in reason:
            reason = f'Permission denied; the token needs write access to key_prefix "{self._settings.election}/"'
        raise ConsulError(f"Consul refused a transaction: {reason}")

    async def wait_for_change(self, key: str, index: int, timeout: Seconds) -> Pair | None:
        """Return the key once it is newer than ``index``, or after ``timeout``. None means absent or forbidden."""
        query = f"&index={index}&wait={max(1, int(timeout * WAIT_SHARE * 1000))}ms"
        response = await self._request("GET", f"kv/{quote(key)}", query, wait=timeout, accept=(200, 404))
        return None if response.status == 404 else _decode(response, tuple[Pair])[0]

    async def read_time(self) -> float:
        """Return the agent's Unix time, rounded down to a second."""
        response = await self._request("GET", "status/leader")
        try:
            return parsedate_to_datetime(response.headers.get("date", "")).timestamp()
        except ValueError:
            raise ConsulError("Consul's answer has no valid Date header; a proxy must pass it on") from None

    async def _request(
        self,
        method: str,
        path: str,
        query: str = "",
        *,
        body: bytes = b"",
        wait: Seconds = 0,
        accept: Sequence[int] = (200,),
    ) -> HttpResponse:
        settings, token = self._settings, await self._read_token()
        if settings.datacenter:
            query += "&" + urlencode({"dc": settings.datacenter})
        response = await self._host.http.request(
            method,
            f"{settings.url}/v1/{path}?consistent{query}",
            headers={"Content-Type": "application/json", **({"X-Consul-Token": token} if token else {})},
            content=body,
            timeout=wait + self._timeout,
            tls=await self._tls.get_context(),
        )
        if response.status not in accept:
            text = response.content.decode(errors="replace")
            reason = f"Consul answered {response.status}: {text.replace(token, '***') if token else text:.200}"
            if response.status == 413:
                raise StoreFull(f"{' '.join(reason.split())}; {SIZE_REMEDY}")
            raise ConsulError(reason)
        return response

    async def _read_token(self) -> str | None:
        if self._settings.token is None:
            return None
        token = (await self._settings.token.reveal(self._host)).strip()
        # The HTTP client would quote an invalid header in its error.
        if not re.fullmatch(r"[!-~]+", token):
            raise ConsulError("cluster.consul.token must be one word of ASCII characters: the token's SecretID")
        return token


def _decode[T](response: HttpResponse, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(response.content, type=kind)
    except (msgspec.DecodeError, ValueError) as error:
        raise ConsulError(f"the answer is not from Consul's API ({error}): check cluster.consul.url") from None
