"""Serves the dashboard: the static files in ``ui/`` and the explanations of reason codes.

The files need no token. The page fetches all data from the API with the user's token.
"""

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from aiohttp import web

from cronstable.api import Reason, because
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import has_etag
from cronstable_daemon.builtin.web.server.routes import JSON, Route

FOLDER: Final = Path(__file__).parents[1].joinpath("ui")
PAGE: Final = "index.html"
REASONS: Final = "reasons.json"

MEDIA_TYPES: Final = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".json": JSON}

POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self' data:",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        # Trusted types make the browser refuse to turn any string into markup.
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
)
"""The Content-Security-Policy: no inline scripts or styles, and no requests to other hosts."""

HEADERS: Final = {
    "Content-Security-Policy": POLICY,
    "Referrer-Policy": "no-referrer",
    "X-Frame-Options": "DENY",
    "Cross-Origin-Opener-Policy": "same-origin",
}


class Dashboard:
    """Handlers of ``/`` and ``/ui/...``. The page uses relative URLs, so it works below any path prefix."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context
        self._files: dict[str, bytes] = {}

    def list_routes(self) -> Iterable[Route]:
        """Yield a public route for each file of the dashboard."""
        for path in ("/", *(f"/ui/{name}" for name in (*list_assets(), REASONS))):
            yield Route("GET", path, self._get_file, "Get a file of the dashboard", public=True)

    async def _get_file(self, request: web.Request) -> web.Response:
        name = request.path.partition("/ui/")[2] or PAGE
        if (body := self._files.get(name)) is None:
            body = self._files[name] = await self._context.render_in_thread(lambda: _read_file(name))
        etag = f'"{hashlib.blake2b(body, digest_size=12).hexdigest()}"'
        headers = {**HEADERS, "ETag": etag}
        if has_etag(request, etag):
            return web.Response(status=304, headers=headers)
        return web.Response(body=body, content_type=MEDIA_TYPES[Path(name).suffix], charset="utf-8", headers=headers)


def list_assets() -> tuple[str, ...]:
    """Return the paths of the dashboard's files below ``ui/``, except the HTML page."""
    paths = (path for path in FOLDER.rglob("*") if path.suffix in MEDIA_TYPES and path.name != PAGE)
    return tuple(sorted(path.relative_to(FOLDER).as_posix() for path in paths))


def _read_file(name: str) -> bytes:
    if name == REASONS:
        return json.dumps({reason.value: because(reason.value) for reason in Reason}, separators=(",", ":")).encode()
    return (FOLDER / name).read_bytes()
