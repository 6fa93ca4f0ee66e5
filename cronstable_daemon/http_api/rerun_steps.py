"""The ``cursor`` of POST /rerun/step. The node keeps nothing between two requests, so the client brings it back."""

from collections.abc import Mapping

import msgspec
from msgspec import Struct

from cronstable_daemon.http_api.actions import RerunsJson
from cronstable_daemon.http_api.requests import RerunStepJson


class Started(Struct, frozen=True):
    """An accepted rerun. ``attempt`` and ``status`` are those of its first occurrence at that moment.

    ``times`` has the job and the scheduled time of each occurrence, parents first.
    """

    attempt: int | None
    status: str | None
    times: list[tuple[str, str]]


class Cursor(Struct, frozen=True):
    """With ``started``, a request only follows that rerun. Otherwise it is try number ``tries`` to start some."""

    started: Started | None = None
    tries: int = 1


def read_cursor(step: RerunStepJson) -> Cursor:
    """Return the cursor of a request, or raise ``msgspec.ValidationError``."""
    return msgspec.convert(step.get("cursor", {}), Cursor)


def follow(rerun: RerunsJson, paused: Mapping[str, list[str]]) -> RerunStepJson:
    """Return the request that follows an accepted rerun."""
    job = rerun["job"]
    first = rerun["occurrences"][0]
    times = [(each["job"], each["scheduled_at"]) for each in rerun["occurrences"]]
    return {
        "occurrences": [{"job": job, "scheduledAt": first["scheduled_at"], "node": rerun.get("node")}],
        "paused": {job: paused.get(job, [])},
        "cursor": msgspec.to_builtins(Cursor(Started(first.get("attempt"), first.get("status"), times))),
    }
