"""The parameter ``tag`` of the routes that select jobs."""

from collections.abc import Sequence
from typing import Final

from aiohttp import web

from cronstable.api import HostSnapshot
from cronstable_daemon.builtin.web.server.responses import fail
from cronstable_daemon.builtin.web.server.routes import Query
from cronstable_daemon.http_api.common import TaggedJson
from cronstable_daemon.http_api.job_tags import NoMatchError, select_tagged
from cronstable_daemon.http_api.refusal_codes import Code

TAG: Final = Query("tag", "Only jobs with one of these tags", {"type": "array", "items": {"type": "string"}})


def find_tagged(snapshot: HostSnapshot, tags: Sequence[str], patterns: Sequence[str]) -> list[str]:
    """Return the jobs that the tags and the patterns select together, or fail with 404."""
    try:
        return select_tagged({name: job.options.tags for name, job in snapshot.jobs.items()}, tags, patterns)
    except NoMatchError as error:
        if error.pattern is None:
            fail(404, str(error))
        fail(404, str(error), Code.UNKNOWN_JOB, job=error.pattern)


def resolve_tags(request: web.Request, snapshot: HostSnapshot) -> list[str]:
    """Return the values of ``job``. With ``tag``, return the names of the selected jobs instead, or fail with 404."""
    patterns = request.query.getall("job", [])
    tags = request.query.getall("tag", [])
    return find_tagged(snapshot, tags, patterns) if tags else patterns


def echo_tags(request: web.Request) -> TaggedJson:
    """Repeat the request's tags in the answer. A client can then check that the node has applied them."""
    return {"tags": request.query.getall("tag")} if "tag" in request.query else {}
