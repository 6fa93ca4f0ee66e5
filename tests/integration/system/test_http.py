"""The HTTP client against a small server on this machine: complete answers, streams, deadlines, broken connections."""

import gc
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import anyio
import httpx
import pytest
from anyio.abc import SocketStream

from cronstable.api import Http, HttpStreams
from cronstable.system.http import CONTEXTS_KEPT, LONGEST_LINE, HttpxClient

pytestmark = pytest.mark.anyio

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nX-Kind: Test\r\n"


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


Server = Callable[..., AbstractAsyncContextManager[str]]


@pytest.fixture
def server() -> Server:
    """Serve the given byte chunks and yield the URL. The server then closes the connection or hangs."""

    @asynccontextmanager
    async def serve(*pieces: bytes, close: bool = True) -> AsyncIterator[str]:
        listener = await anyio.create_tcp_listener(local_host="127.0.0.1", local_port=0)
        port = listener.extra(anyio.abc.SocketAttribute.local_port)

        async def handle(stream: SocketStream) -> None:
            async with stream:
                with anyio.move_on_after(10):
                    await stream.receive()
                    for piece in pieces:
                        await stream.send(piece)
                    if not close:
                        await anyio.Event().wait()

        async with listener, anyio.create_task_group() as tasks:
            tasks.start_soon(listener.serve, handle)
            yield f"http://127.0.0.1:{port}/"
            tasks.cancel_scope.cancel()

    return serve


@pytest.fixture
async def client() -> AsyncIterator[HttpxClient]:
    client = HttpxClient()
    yield client
    await client.close()


async def test_the_client_implements_both_http_protocols(client: HttpxClient) -> None:
    http: Http = client
    assert isinstance(http, HttpStreams)


async def test_an_answer_comes_whole_with_lower_case_headers(client: HttpxClient, server: Server) -> None:
    async with server(HEAD + b"Content-Length: 2\r\n\r\n", b"ok") as url:
        answer = await client.request("GET", url, timeout=10)
    assert (answer.status, answer.headers["x-kind"], answer.content) == (200, "Test", b"ok")


async def test_the_bodies_of_a_request_are_freed_without_a_garbage_collection(client, server) -> None:
    gc.disable()
    try:
        async with server(HEAD + b"Content-Length: 2\r\n\r\n", b"ok") as url:
            await client.request("GET", f"{url}freed", timeout=10)
        responses = [each for each in gc.get_objects() if type(each) is httpx.Response]
    finally:
        gc.enable()
    assert not [each for each in responses if each._request and each.url.path == "/freed"]


async def test_lines_of_a_stream_arrive_before_it_ends(client: HttpxClient, server: Server) -> None:
    head = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
    async with server(head, chunk(b"one\ntw"), chunk("o\u2028\n".encode()), close=False) as url:
        with anyio.fail_after(10):
            async with client.stream("POST", url, content=b"{}", timeout=10) as stream:
                assert (stream.status, stream.headers["x-kind"]) == (200, "Test")
                assert await anext(stream.lines) == b"one"
                assert await anext(stream.lines) == "two\u2028".encode()


async def test_a_stream_that_ends_gives_its_last_line(client: HttpxClient, server: Server) -> None:
    length = HEAD + b"Content-Length: 3\r\n\r\n"
    async with server(length, b"a\nb") as url, client.stream("GET", url, timeout=10) as stream:
        assert [line async for line in stream.lines] == [b"a", b"b"]


async def test_a_stream_that_breaks_is_an_os_error(client: HttpxClient, server: Server) -> None:
    head = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
    async with server(head, chunk(b"one\n")) as url, client.stream("GET", url, timeout=10) as stream:
        assert await anext(stream.lines) == b"one"
        with pytest.raises(OSError, match="RemoteProtocolError"):
            await anext(stream.lines)


async def test_a_line_without_an_end_is_refused(client: HttpxClient, server: Server) -> None:
    head, flood = HEAD + b"Transfer-Encoding: chunked\r\n\r\n", chunk(b"x" * (LONGEST_LINE + 1))
    async with server(head, flood, close=False) as url, client.stream("GET", url, timeout=10) as stream:
        with pytest.raises(OSError, match="longer than"):
            await anext(stream.lines)


@pytest.mark.idle_time
async def test_requests_and_streams_time_out(client: HttpxClient, server: Server) -> None:
    async with server(close=False) as url:
        with pytest.raises(TimeoutError):
            await client.request("GET", url, timeout=0.1)
        with pytest.raises(TimeoutError):
            async with client.stream("GET", url, timeout=0.1):
                pass


async def test_a_dropped_connection_differs_from_a_failed_connect(client: HttpxClient, server: Server) -> None:
    async with server() as url:
        with pytest.raises(ConnectionResetError, match="RemoteProtocolError"):
            await client.request("GET", url, timeout=10)
    with pytest.raises(OSError, match="ConnectError") as refused:
        await client.request("GET", url, timeout=10)
    assert not isinstance(refused.value, ConnectionResetError)


@pytest.mark.slow
async def test_replaced_tls_contexts_are_not_kept_for_ever(client: HttpxClient, server: Server) -> None:
    async with server(HEAD + b"Content-Length: 0\r\n\r\n") as url:
        for _ in range(CONTEXTS_KEPT + 4):
            await client.request("GET", url, timeout=10, tls=ssl.create_default_context())
    assert len(client._clients) == CONTEXTS_KEPT


async def test_an_invalid_url_raises_os_error_for_requests_and_streams(client: HttpxClient) -> None:
    with pytest.raises(OSError, match="InvalidURL"):
        await client.request("GET", "http://a b:x/", timeout=10)
    with pytest.raises(OSError, match="InvalidURL"):
        async with client.stream("GET", "http://a b:x/", timeout=10):
            pass


async def test_certificate_authorities_are_loaded_only_for_tls(client: HttpxClient, server: Server) -> None:
    async with server(HEAD + b"Content-Length: 0\r\n\r\n") as url:
        await client.request("GET", url, timeout=10)
        (context,) = client._clients
        assert context.get_ca_certs() == []
        with pytest.raises(OSError, match="ConnectError"):
            await client.request("GET", url.replace("http://", "https://"), timeout=10)
        assert [bool(each.get_ca_certs()) for each in client._clients] == [False, True]


def test_the_client_blocks_no_import_of_a_program_that_embeds_it() -> None:
    script = """
import sys, anyio, contextlib
from cronstable.system.http import HttpxClient
with contextlib.suppress(OSError):
    anyio.run(lambda: HttpxClient().request("GET", "unknown://", timeout=60))
print([name for name, module in sys.modules.items() if module is None], sys.modules["httpx"].main.name)
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("[] main\n", "")


def test_a_command_does_not_import_the_httpx_command_line() -> None:
    script = """
import sys
from cronstable.cli import main
main()
import httpx
sys.exit("rich" in sys.modules)
"""
    done = subprocess.run([sys.executable, "-c", script, "plugins", "--json"], capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


def test_a_request_imports_no_missing_module() -> None:
    """A dependency of httpx imports a module per request. If it is missing, each import searches all of sys.path."""
    script = """
import sys
looked = []
class Watch:
    def find_spec(self, name, path=None, target=None):
        looked.append(name)
sys.meta_path.insert(0, Watch())
from cronstable.cli import skip_optional_imports
skip_optional_imports()
import anyio
from httpcore._synchronization import current_async_library
async def main():
    current_async_library()
    looked.clear()
    current_async_library()
anyio.run(main)
print(looked)
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("[]\n", "")
