"""Runs the real command line against daemons on virtual time. Requests reach the web API without a socket.

A command runs in a thread. The event loop stands still until the command sends a request, sleeps or ends.
"""

import asyncio
import io
import json
import queue
import re
import shlex
import threading
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch
from urllib.parse import parse_qsl, unquote, urlsplit

import anyio
from multidict import CIMultiDict, MultiDict

from cronstable_daemon.builtin.web.server.app import Api
from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.server.responses import ApiError
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.settings import WebSettings
from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.remote import node_options, polling
from cronstable_daemon.cli.remote.client import NodeClient
from cronstable_daemon.cli.remote.repair import backfill
from tests.audits import check_document


class Result(NamedTuple):
    code: int
    text: str

    @property
    def commands(self):
        """The commands that stand on lines of their own."""
        return re.findall(r"^    cronstable (.*)", self.text, re.MULTILINE)


def shorten(iso):
    """Return a time such as 2027-01-15T08:00:00Z as the commands print it in a sentence."""
    return f"{iso[:10]} {iso[11:19].removesuffix(':00')} UTC"


async def type_in(node, line):
    """Run `cronstable LINE` against a node. ``--url URL-OF-NAME``, as the audit prints it, selects another."""
    wishes, answers, output = queue.Queue(), queue.Queue(), io.StringIO()

    def await_on_loop(call, *arguments):
        wishes.put(partial(call, *arguments))
        return answers.get()

    def select_node(*, url, **_):
        name = node.name if url is None else url.removeprefix("URL-OF-")
        chosen, declared = [each for each in node.fleet.nodes if each.name == name][-1], []

        class Client(NodeClient):
            def _exchange(self, method, path, body=b"", timeout=None, accept=None, key=None):
                answer = await_on_loop(_request, chosen, method, path, body, key)
                declared.append(_find_route(chosen, method, path)[0].response)
                return answer

            def _parse_object(self, kind, path, status, body):
                assert status != 200 or kind is declared[-1], "the command expects another type than the route's"
                return super()._parse_object(kind, path, status, body)

        return Client(name, None)

    def work():
        try:
            codes.append(run(shlex.split(line)))
        finally:
            wishes.put(None)

    codes, sleep = [], partial(await_on_loop, anyio.sleep)
    timer = SimpleNamespace(now=lambda: node.clock.now().wall, sleep=sleep)
    with (
        patch.object(node_options, "select_node", select_node),
        patch.object(backfill, "NodeTimer", lambda _: timer),
        patch.object(polling, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=sleep))),
        redirect_stdout(output),
        redirect_stderr(output),
    ):
        threading.Thread(target=work, daemon=True).start()
        while (wish := wishes.get()) is not None:
            answers.put(await wish())
    return Result(codes[0], output.getvalue())


async def fetch(node, path):
    """Return the body of a node's answer to a GET."""
    return (await _request(node, "GET", path, b"", None))[1].decode()


def _find_route(node, method, path):
    if not hasattr(node, "api"):
        node.api = Api(node.host, WebSettings(listen=()), AccessControl((), (), node.host), TlsContexts())
    url = urlsplit(path)
    matches = (
        (each, re.fullmatch(each.path.replace("{name}", "(?P<name>[^/]+)"), url.path)) for each in node.api.routes
    )
    return next(pair for pair in matches if pair[1] and pair[0].method == method)


async def _request(node, method, path, body, key):
    (route, match), url = _find_route(node, method, path), urlsplit(path)

    async def read():
        return body

    request = SimpleNamespace(
        query=MultiDict(parse_qsl(url.query)),
        match_info={name: unquote(value) for name, value in match.groupdict().items()},
        headers=CIMultiDict({"Accept": "application/json"} | ({} if key is None else {"Idempotency-Key": key})),
        if_none_match=None,
        remote="127.0.0.1",
        protocol=None,
        transport=asyncio.Transport(),
        get_extra_info={}.get,
        path=url.path,
        read=read,
    )
    try:
        response = await route.endpoint(request)
    except ApiError as error:
        return error.status, json.dumps({"error": error.reason, **(error.fields or {})}).encode()
    if route.response is not None:
        check_document(route.response, json.loads(response.body))
    return response.status, response.body
