"""The ``heartbeat`` service, which pings a dead man's switch while the daemon can start jobs."""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct, convert

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource, Section, ServiceProvider, hookimpl
from cronstable.builtin.sections import flag, secret, text
lazy from cronstable.api import (
    Host,
    HostSnapshot,
    NotDelivered,
    Service,
    Started,
    check_delivery,
    explain_connection_error,
    with_proxy,
)

TIMEOUT: Final[Seconds] = 10.0
RETRY_DELAY: Final[Seconds] = 5.0
"""The delay before the next try, after a failed ping or on a node that may not ping."""

SCHEMA: Final = {
    "$id": "https://cronstable.dev/schema/heartbeat",
    "type": "object",
    "description": "Ping a monitoring service while the daemon can start jobs.",
    "properties": {
        "url": secret("The URL to ping"),
        "interval": {
            "type": "number",
            "format": "seconds",
            "minimum": 1,
            "default": 60,
            "description": "Seconds between two pings.",
        },
        "everyNode": {
            "type": "boolean",
            "default": False,
            "description": "Ping from every node that has quorum, not only from the leader.",
        },
        "body": text("Text to send with POST. Without it, the ping is a GET request."),
        "contentType": {"type": "string", "default": "application/json", "description": "The media type of `body`."},
        "proxyFromEnvironment": flag("Use the proxy that HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY name.", False),
    },
    "required": ["url"],
    "additionalProperties": False,
    "examples": [{"url": {"fromEnvVar": "HEARTBEAT_URL"}, "interval": 60}],
}


class HeartbeatSettings(Struct, frozen=True, rename="camel"):
    """The parsed ``heartbeat`` section."""

    url: SecretSource
    interval: Seconds
    every_node: bool
    content_type: str
    body: str | None = None
    proxy_from_environment: bool = False


@hookimpl
def cronstable_services() -> Iterable[ServiceProvider]:
    """Provide the ``heartbeat`` service."""
    yield ServiceProvider(
        name="heartbeat",
        factory="cronstable_daemon.builtin.heartbeat:make",
        section="heartbeat",
        schema=SCHEMA,
        parse=parse,
    )


def parse(section: Section) -> HeartbeatSettings | None:
    """Parse the section, or return None if it has no URL. Raises ``InvalidSettings``."""
    url = SecretSource.of(section.get("url"))
    if url is None:
        return None
    if url.value and not url.value.strip().lower().startswith(("http://", "https://")):
        raise InvalidSettings([Problem(("url", "value"), "is not a URL", hint="begin it with https:// or http://")])
    return convert({**section, "url": url}, HeartbeatSettings)


def make(settings: object, host: Host) -> Service:
    """Create the service."""
    assert isinstance(settings, HeartbeatSettings)
    return Heartbeat(settings)


def may_ping(snapshot: HostSnapshot, *, every_node: bool) -> bool:
    """Return True if this node should ping. Followers stay silent, so that a cluster without a leader is noticed."""
    if not snapshot.ready or snapshot.stopping:
        return False
    if not snapshot.election_configured:
        return True
    view = snapshot.cluster
    if view is None or not view.quorate or view.conflict:
        return False
    return every_node or view.is_leader or view.node_name in view.owners


class Heartbeat:
    """Sends the pings. The URL is a secret and is never logged."""

    def __init__(self, settings: HeartbeatSettings) -> None:
        self._settings = settings

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Ping until cancelled. In a series of failures, each reason is logged once."""
        task_status.started()
        interval, reasons = self._settings.interval, set[str]()
        while True:
            began, delay = host.clock.now().boot, min(interval, RETRY_DELAY)
            if may_ping(host.snapshot(), every_node=self._settings.every_node):
                error = await self._ping(host)
                # Only the first failure is retried early, so that a rate limit is not made worse.
                if reasons or not error:
                    delay = interval
                if error and error not in reasons:
                    host.log.warning("heartbeat: the ping failed: %s", error)
                    reasons.add(error)
                elif reasons and not error:
                    host.log.info("heartbeat: the ping works again")
                    reasons.clear()
            await host.clock.sleep(began + delay - host.clock.now().boot)

    async def _ping(self, host: Host) -> str | None:
        """Send one ping, unless the URL is empty. Return the error, if any."""
        body = self._settings.body
        http = with_proxy(host.http) if self._settings.proxy_from_environment else host.http
        try:
            url = await self._settings.url.reveal_optional(host)
            if url is None:
                return None
            answer = await http.request(
                "GET" if body is None else "POST",
                url.strip(),
                headers={} if body is None else {"content-type": self._settings.content_type},
                content=(body or "").encode("utf-8", "replace"),
                timeout=TIMEOUT,
            )
            check_delivery(answer, f"HTTP {answer.status}", host.clock.now().wall)
        except (InvalidSettings, NotDelivered) as error:
            return str(error)
        except TimeoutError:
            return f"no answer within {TIMEOUT:g} s"
        except (OSError, ValueError) as error:
            return f"the server cannot be reached: {explain_connection_error(error)}"
        return None
