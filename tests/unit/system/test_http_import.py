"""The HTTP client imports httpx for its first request. Its callers, such as the heartbeat, expect only ``OSError``."""

import subprocess
import sys

SCRIPT = """
import asyncio, socket, sys
from cronstable.api import explain_connection_error, with_proxy
from cronstable.system.http import HttpxClient

async def ask(client):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        try:
            await client.request("GET", f"http://127.0.0.1:{closed.getsockname()[1]}", timeout=30)
        except OSError as error:
            print(explain_connection_error(error))

async def main():
    client = HttpxClient()
    sys.modules["httpx"] = None
    await ask(client)
    await ask(with_proxy(client))
    del sys.modules["httpx"]
    await ask(client)

asyncio.run(main())
"""


def test_a_request_fails_like_an_outage_while_httpx_is_away():
    output = subprocess.check_output([sys.executable, "-c", SCRIPT], env={}, text=True, timeout=120)
    assert output.splitlines() == [*["this node cannot import the library httpx"] * 2, "Connection refused"]
