"""Route descriptions, from which both the router and the OpenAPI document are built."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from types import MethodType
from typing import Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import Json

type Endpoint = Callable[..., Awaitable[web.StreamResponse]]

JSON: Final = "application/json"
TEXT: Final = "text/plain"
EVENTS: Final = "text/event-stream"
CALENDAR: Final = "text/calendar"
MAX_NUMBER: Final = 999_999_999


def allow_numbers(lowest: int = 1, highest: int = MAX_NUMBER) -> dict[str, Json]:
    """Return the schema of a parameter that is a whole number."""
    return {"type": "integer", "minimum": lowest, "maximum": highest}


def allow_text(shortest: int = 1, longest: int | None = None) -> dict[str, Json]:
    """Return the schema of a parameter that is a text of limited length."""
    schema: dict[str, Json] = {"type": "string", "minLength": shortest}
    return schema if longest is None else schema | {"maxLength": longest}


class Query(Struct, frozen=True):
    """A query parameter or request header with its JSON Schema."""

    name: str
    description: str
    schema: Mapping[str, Json]
    required: bool = False
    location: str = "query"


class Route(Struct, frozen=True):
    """One HTTP method on one path. ``{name}`` in the path is a percent-encoded job name.

    ``codes`` omits the status codes that every route can return. ``response`` and ``body`` are types of the
    package ``http_api``. ``media`` lists the response types, the default first. A ``public`` route needs no token.
    """

    method: str
    path: str
    endpoint: Endpoint
    description: str
    codes: tuple[int, ...] = (200,)
    response: type | None = None
    media: tuple[str, ...] = (JSON,)
    query: tuple[Query, ...] = ()
    body: type | None = None
    public: bool = False

    @property
    def pattern(self) -> str:
        """The path in the syntax of aiohttp's router."""
        return self.path.replace("{name}", "{name:[^/]+}")


def route(
    method: str,
    path: str,
    description: str,
    response: type | None,
    *codes: int,
    media: tuple[str, ...] = (JSON,),
    query: tuple[Query, ...] = (),
    body: type | None = None,
    public: bool = False,
) -> Callable[[Endpoint], Route]:
    """Return a decorator that turns a handler method into a ``Route``. ``codes`` are its status codes besides 200."""
    return lambda handler: Route(
        method, path, handler, description, (200, *codes), response, media, query, body, public
    )


get = partial(route, "GET")
post = partial(route, "POST")


def collect_routes(*owners: object) -> Iterator[Route]:
    """Yield the routes that the classes of ``owners`` declare, with each handler bound to its owner."""
    for owner in owners:
        for member in vars(type(owner)).values():
            if isinstance(member, Route):
                yield replace(member, endpoint=MethodType(member.endpoint, owner))
