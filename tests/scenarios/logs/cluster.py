"""Daemons whose job prints a long log, and requests to their web API."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock
from urllib.parse import urlencode

import anyio
import pytest
from aiohttp.test_utils import make_mocked_request

from cronstable.api import StartRun
from cronstable_daemon.builtin.web.endpoints.log_pages import LogPageEndpoints
from cronstable_daemon.builtin.web.endpoints.log_streams import LogStreamEndpoints
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.routes import collect_routes
from cronstable_daemon.builtin.web.server.streams import StreamSender
from tests.daemons import Fleet, StateStore
from tests.log_stores import Places, add_plugin
from tests.scenarios.peers import Peer

LONG = [f"line {number}" if number != 2500 else "ERROR in the middle" for number in range(1, 6001)]
SOURCES = pytest.mark.parametrize("source", ["store", "peers"])


class PagedStore(StateStore):
    async def read_before(self, stream, before=None):
        records = [record for record in await self.read(stream) if before is None or record.name < before]
        self.node.fleet.pages_read += 1
        return records[-3:]


class Member(Peer):
    """A daemon with a web API."""

    @property
    def has_peers(self):
        return self.fleet.has_peers

    def make_store(self, config, host):
        store = super().make_store(config, host)
        if self.fleet.has_pages:
            store.__class__ = PagedStore
        return store

    async def start(self, wait=2):
        run_id = (await self.do(StartRun("job"))).detail
        await anyio.sleep(wait)
        return run_id

    async def get(self, path, headers=None, **query):
        """Return the JSON of a route below ``/jobs/job/logs``, or else its body and whether it was broken off."""
        context = ApiContext(self.host, None, None)
        streams = StreamSender(self.clock, self.host.log, Mock(is_outdated=lambda _: False), 100)
        routes = collect_routes(LogPageEndpoints(context, streams), LogStreamEndpoints(context, streams, None))
        endpoint = next(route.endpoint for route in routes if route.path == f"/jobs/{{name}}/logs{path}")
        writer, transport = AsyncMock(enable_chunking=Mock(), send_headers=Mock()), Mock()
        url, keys = f"/?{urlencode(query)}", {"writer": writer, "transport": transport}
        response = await endpoint(make_mocked_request("GET", url, headers, match_info={"name": "job"}, **keys))
        if response.content_type == "application/json":
            return json.loads(response.body)
        body = b"".join(call.args[0] for call in writer.write.call_args_list).decode()
        return SimpleNamespace(text=body, is_broken=transport.abort.called)

    async def stream(self, headers=None, **query):
        """Return the texts of the stream's lines, and the data of its other events by name."""
        blocks = [block.splitlines() for block in (await self.get("", headers, **query)).text.split("\n\n")]
        fields = [dict(line.split(": ", 1) for line in block) for block in blocks]
        events = [(each["event"], json.loads(each["data"])) for each in fields if "event" in each]
        return [data["line"] for name, data in events if name == "line"], {n: d for n, d in events if n != "line"}

    async def walk(self, **query):
        """Return the texts of all pages, and the last page."""
        lines, page = [], None
        while not lines or lines[-1]["number"] < page["total"]:
            page = await self.get("/page", after=lines[-1]["number"] if lines else 0, limit=2500, **query)
            if not page["lines"]:
                break
            lines += page["lines"]
        return [line["line"] for line in lines], page

    async def search(self, text, **query):
        """Return the (run, number) pairs of all matches, the runs that were not searched, and the requests made."""
        pages = [await self.get("/search", text=text, **query)]
        while pages[-1]["next"]:
            pages.append(await self.get("/search", text=text, cursor=pages[-1]["next"], **query))
        matches = [(match["run_id"], match["number"]) for page in pages for match in page["matches"]]
        return matches, [run for page in pages for run in page["unsearched"]], len(pages)


class Cluster(Fleet):
    """A nightly job that prints ``LONG``. ``source`` connects the nodes, and ``place`` is that of the log store."""

    node_class = Member
    has_pages, pages_read = True, 0

    def __init__(self, source=None, place="shared", state=None, **keys):
        job = {"name": "job", "command": "true", "schedule": "0 3 * * *", **keys}
        sections = {} if place is None else {"kept": {"place": place}}
        state = "shared" if source == "store" else state
        super().__init__(job, election=source and "scripted", state=state, **sections)
        self.plugins, self.places, self.has_peers = add_plugin("kept"), Places(), source == "peers"
        self.print(LONG)

    def print(self, lines, **behavior):
        self.behavior = {"stdout": "".join(f"{line}\n" for line in lines).encode(), **behavior}

    def script(self, process):
        vars(process).update(self.behavior)
