"""The ports 465 and 587 choose the encryption of a mail."""

import ssl

import pytest
from msgspec.structs import replace

from cronstable.api import HealthChange, NotDelivered
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin import mail

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
OFFERS = {"starttls": True, "is_strict": False}


@pytest.fixture
def send(authority, monkeypatch):
    async def send(server, port, *, is_trusted, **keys):
        context = ssl.create_default_context(cafile=authority[1]) if is_trusted else ssl.create_default_context()
        monkeypatch.setattr(mail, "load_system_cas", lambda: context)
        settings = mail.parse({"from": "cron@example.org", "to": "ops@example.org", "smtpPort": port, **keys})
        notifier = mail.make(replace(settings, port=server.port), FakeHost(VirtualClock()))
        await notifier.send(HealthChange("reload_failure", "a", 0.0, "a typo", "a"))

    return send


@pytest.mark.parametrize(
    ("port", "server_has", "is_trusted", "keys", "uses_starttls"),
    [
        (465, {"tls": True}, True, {}, False),
        (465, {}, True, {"tls": False}, False),
        (465, OFFERS, True, {"starttls": True}, True),
        (587, {"starttls": True}, True, {}, True),
        (587, {}, True, {}, False),
        (587, OFFERS, False, {}, False),
        (587, OFFERS, True, {"starttls": False}, False),
        (25, OFFERS, True, {}, False),
    ],
)
async def test_the_mail_arrives_once(send, mail_server, port, server_has, is_trusted, keys, uses_starttls):
    server = mail_server(**server_has)
    await send(server, port, is_trusted=is_trusted, **keys)
    assert (len(server.mails), "STARTTLS" in server.commands) == (1, uses_starttls)


async def test_a_written_starttls_has_no_fallback(send, mail_server):
    server = mail_server(**OFFERS)
    with pytest.raises(NotDelivered, match="not trusted"):
        await send(server, 587, is_trusted=False, starttls=True)
    assert server.mails == []
