"""Fixtures that record Apprise's requests instead of sending them."""

import io
import socket

import pytest
import requests
from cronstable_notify_apprise import services
from cronstable_notify_apprise.notifier import make
from cronstable_notify_apprise.settings import parse

from cronstable.api import NotDelivered, QuorumLoss
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

ANSWER = b"""{"ok": true, "result": "success", "requestId": "r", "access_token": "t", "user_id": "@bot:home",
"home_server": "home", "room_id": "!r:home"}"""


class Network:
    """Records requests. ``answers`` maps a part of a URL to its next statuses or errors. The default is 200."""

    def __init__(self):
        self.answers = {}
        self.requests = []
        self.options = []

    def count(self, part):
        return sum(part in request.url for request in self.requests)

    def send(self, request, **options):
        self.requests.append(request)
        self.options.append(options)
        answer = next((queue.pop(0) for part, queue in self.answers.items() if part in request.url and queue), 200)
        if isinstance(answer, Exception):
            raise answer
        response = requests.Response()
        response.status_code, response.request, response.url = answer, request, request.url
        response.headers["Location"] = "http://127.0.0.1/elsewhere"
        response.raw = io.BytesIO(b"ok" if "slack" in request.url else ANSWER)
        return response


@pytest.fixture
def network(monkeypatch):
    def refuse(*args, **kwargs):
        pytest.fail("a request bypassed the fake network")

    fake = Network()
    monkeypatch.setattr(requests.adapters.HTTPAdapter, "send", fake.send)
    monkeypatch.setattr(socket, "getaddrinfo", refuse)
    monkeypatch.setattr(socket.socket, "connect", refuse)
    yield fake
    while services._idle_sessions:
        services._idle_sessions.popitem()[1].close()


@pytest.fixture
def open_sender(network, monkeypatch):
    """``open_sender(*urls)`` returns ``send(message)``, which returns the delivery error or None."""

    def create(*urls, **section):
        monkeypatch.setenv("URLS", "\n".join(urls))
        notifier = make(parse({"url": {"fromEnvVar": "URLS"}, **section}), FakeHost(VirtualClock()))

        def send(message=None):
            async def run():
                await notifier.send(message or QuorumLoss("node-a", 0.0, "the view changed"))

            try:
                run_virtual(run)
            except NotDelivered as error:
                return error
            return None

        def close(message):
            async def run():
                return [await notifier.close_incident(each, message) for each in await notifier.list_receivers()]

            return run_virtual(run)

        send.close = close
        return send

    return create
