"""Runs a job with `batch: {url: URL}` in a service that has PUT, GET and DELETE on URL/NAME."""

import json
from collections.abc import Iterable

from cronstable import api

KEYS = {"type": "object", "properties": {"url": {"type": "string"}}, "required": ["url"], "additionalProperties": False}
SCHEMA = {"$id": "https://example.org/batch", "examples": [{"url": "https://batch.example.org/backup"}], **KEYS}


@api.hookimpl
def cronstable_runners() -> Iterable[api.RunnerBackend]:
    yield api.RunnerBackend(name="batch", factory="cronstable_batch:Batch", schema=SCHEMA, idempotent=True)


class Batch:
    def __init__(self, settings: api.Section, host: api.Host) -> None:
        self._url, self._host = settings["url"], host

    async def _call(self, method: str, path: str, content: bytes = b"") -> api.HttpResponse:
        response = await self._host.http.request(method, f"{self._url}/{path}", content=content, timeout=4)
        if response.status >= 300 and response.status != 404:
            raise api.RunnerUnavailable(f"the service answered {response.status}")
        return response

    async def start(self, request: api.StartRequest) -> str:
        handle = f"{request.occurrence.id}-{request.occurrence.attempt}"
        if (await self._call("PUT", handle, json.dumps(dict(request.variables)).encode())).status == 404:
            raise api.StartRefused("the service has no such task")
        return handle

    async def follow(self, handle: str, write: api.WriteOutput) -> api.RunEnd:
        written = 0
        while (response := await self._call("GET", handle)).status != 404:
            run = json.loads(response.content)
            await write("stdout", run["log"][written:].encode())
            written = len(run["log"])
            if run["exit"] is not None:
                return api.RunEnd(run["exit"])
            await self._host.clock.sleep(1)
        return api.RunEnd(1, "the service no longer knows the run")

    async def cancel(self, handle: str, grace: float) -> None:
        await self._call("DELETE", f"{handle}?grace={grace}")

    async def find(self, occurrence: api.Occurrence) -> str | None:
        handle = f"{occurrence.id}-{occurrence.attempt}"
        return None if (await self._call("GET", handle)).status == 404 else handle
