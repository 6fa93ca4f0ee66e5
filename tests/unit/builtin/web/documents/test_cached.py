"""Cached bodies are complete, current, and sent only to callers with access."""

import asyncio
import gzip
from typing import Any

import anyio
import pytest

pytestmark = pytest.mark.anyio

POLLED_PATHS = ("/version", "/status", "/jobs", "/cluster", "/metrics")


async def read_response(reader: asyncio.StreamReader) -> tuple[dict[str, str], bytes]:
    """Read one response and return its headers and body. The status line has the key ""."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in head[1:] if line)}
    assert len(headers) == len([line for line in head[1:] if line]), "no header is sent twice"
    return {"": head[0], **headers}, await reader.readexactly(int(headers.get("content-length", 0)))


async def pipeline(call: Any, path: str, *more: str, times: int = 1) -> list[tuple[dict[str, str], bytes]]:
    """Pipeline a request ``times`` times on one connection and return the responses."""
    lines = [f"GET {path} HTTP/1.1", "Host: x", *more, "", ""]
    reader, writer = await call.open()
    try:
        writer.write("\r\n".join(lines).encode() * times)
        return [await read_response(reader) for _ in range(times)]
    finally:
        writer.close()


@pytest.mark.parametrize("path", POLLED_PATHS)
async def test_keep_alive_and_closing_connections_get_the_same_response(
    serve: Any, host: Any, make_job: Any, path: str
) -> None:
    host.add(make_job("a"))
    headers = {"X-Site": "ours", "cache-control": "no-store", "Content-Type": "nonsense"}
    async with serve(headers=headers) as call:
        single = await call("GET", path)
        (keep_alive, body), again = await pipeline(call, path, times=2)
    assert all(headers.pop("date") for headers in (keep_alive, again[0], single.headers))
    assert again == (keep_alive, body)
    assert keep_alive.pop("") == "HTTP/1.1 200 OK"
    assert single.headers.pop("connection") == "close"
    assert single.headers.keys() == keep_alive.keys()
    assert single.body == body
    assert single.headers == keep_alive
    assert (keep_alive["x-site"], keep_alive["cache-control"], keep_alive["server"]) == (
        "ours",
        "no-store",
        "cronstable",
    )
    assert keep_alive["content-type"] != "nonsense"


async def test_each_format_and_encoding_is_cached_separately(serve: Any, host: Any, make_job: Any) -> None:
    host.add(*(make_job(f"job {n}") for n in range(50)))
    async with serve() as call:
        for path in ("/metrics", "/jobs"):
            (plain, text), (packed, bytes_) = [
                (await pipeline(call, path, f"Accept-Encoding: {coding}"))[0] for coding in ("identity", "gzip")
            ]
            assert "content-encoding" not in plain
            assert packed["content-encoding"] == "gzip"
            assert gzip.decompress(bytes_) == text
        (lines, _), (listed, _) = [
            (await pipeline(call, "/status", f"Accept: {kind}"))[0] for kind in ("*/*", "application/json")
        ]
        ((unchanged, nothing),) = await pipeline(call, "/jobs", f"If-None-Match: {plain['etag']}")
    assert (lines["content-type"], listed["content-type"]) == ("text/plain; charset=utf-8", "application/json")
    assert (unchanged[""], nothing) == ("HTTP/1.1 304 Not Modified", b"")


async def test_a_cached_body_still_needs_a_token(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    async with serve(authToken={"value": "sesame"}) as call:
        for path in POLLED_PATHS:
            allowed = await pipeline(call, path, "Authorization: Bearer sesame")
            without = await call("GET", path)
            wrong = await call("GET", path, {"Authorization": "Bearer sesam"})
            assert allowed[0][0][""] == "HTTP/1.1 200 OK"
            assert (without.status, wrong.status) == (401, 401)
            assert without.json == wrong.json == {"error": "a valid token is needed", "code": "token-needed"}


async def test_slow_clients_each_get_the_complete_body(serve: Any, host: Any, make_job: Any) -> None:
    host.add(*(make_job(f"job {n}", command="x" * 9000) for n in range(500)))
    async with serve() as call:
        slow = [await call.open() for _ in range(4)]
        for _, writer in slow:
            writer.transport.pause_reading()
            writer.write(b"GET /jobs HTTP/1.1\r\nHost: x\r\n\r\n" * 2)
            await writer.drain()
        ((_, whole),) = await pipeline(call, "/jobs")
        taken: list[bytes] = []
        for reader, writer in slow:
            writer.transport.resume_reading()
            taken += [(await read_response(reader))[1] for _ in range(2)]
            writer.close()
    assert len(whole) > 4_000_000
    assert taken == [whole] * 8


async def test_pipelined_get_head_and_http10_requests_are_answered_in_order(serve: Any) -> None:
    async with serve() as call:
        reader, writer = await call.open()
        writer.write(b"GET /version HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi" + b"HEAD /version HTTP/1.1\r\n")
        writer.write(b"Host: x\r\n\r\nGET /version HTTP/1.0\r\n\r\n")
        with anyio.fail_after(20):
            heads = (await reader.read()).split(b"\r\n\r\n")
        writer.close()
    assert [head.rpartition(b"HTTP/1.")[2][:6] for head in heads[:3]] == [b"1 200 ", b"1 200 ", b"0 200 "]
    assert [heads[1].startswith(b"2.0.0"), heads[2].startswith(b"HTTP/1.0"), heads[3]] == [True, True, b"2.0.0"]


async def test_an_old_etag_matches_again_when_a_change_is_reverted(serve, host, make_job):
    host.add(make_job("a"))
    before = host.state
    async with serve() as call:
        headers = {"If-None-Match": (await call("GET", "/jobs")).headers["etag"]}
        host.add(make_job("b"))
        assert (await call("GET", "/jobs", headers)).status == 200
        host.state = before
        assert (await call("GET", "/jobs", headers)).status == 304


async def test_the_job_list_is_compressed_once_it_grows_large(serve, host, make_job):
    headers = {"Accept-Encoding": "gzip"}
    async with serve() as call:
        assert "content-encoding" not in (await call("GET", "/jobs", headers)).headers
        host.add(*(make_job(f"job {n}") for n in range(50)))
        assert gzip.decompress((await call("GET", "/jobs", headers)).body) == (await call("GET", "/jobs")).body


async def test_reordering_jobs_changes_the_next_response(serve, host, make_job):
    host.add(make_job("a"), make_job("b"))
    async with serve() as call:
        await call("GET", "/jobs")
        host.set(jobs=dict(reversed(host.state.jobs.items())))
        assert [job["name"] for job in (await call("GET", "/jobs")).json] == ["b", "a"]
