"""The errors of the mail reporter, against a scripted SMTP server on the loopback address."""

import socket
import ssl
from base64 import b64encode
from contextlib import asynccontextmanager, suppress

import aiosmtplib
import anyio
import pytest
import trustme

from cronstable.api import NotDelivered
from cronstable_daemon.builtin.mail import make, parse

pytestmark = pytest.mark.anyio

LOGIN = {"username": "cron", "password": {"value": "sesame"}}
TOKEN = b64encode(b"\0cron\0sesame").decode()
USUAL = {"": "220 ready", "EHLO": "250-test\r\n250 AUTH PLAIN", "AUTH": "235 ok", "DATA": "354 go", ".": "250 queued"}


@asynccontextmanager
async def serve(replies, context=None):
    """Yield the port of a server. ``replies`` has its reply to a command, to the connection ("") or to a mail (".")."""
    replies = USUAL | replies

    def talk(peer):
        verb = ""
        while (reply := replies.get(verb, "250 ok")) is not None:
            peer.sendall(f"{reply}\r\n".encode())
            data = peer.recv(65536)
            while verb == "DATA" and data and not data.endswith(b"\r\n.\r\n"):
                data += peer.recv(65536)
            if not data[:4].isalpha():
                return
            verb = "." if verb == "DATA" else data[:4].decode()

    def accept():
        with suppress(OSError), listener.accept()[0] as peer:
            peer.settimeout(60)
            talk(peer) if context is None else context.wrap_socket(peer, server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(anyio.to_thread.run_sync, accept)
            yield listener.getsockname()[1]


@pytest.fixture
def fail(fake_host, make_report):
    async def send(port, **keys):
        section = {"from": "cron@example.org", "to": "ops@example.org", "smtpHost": "127.0.0.1", "smtpPort": port}
        with pytest.raises(NotDelivered) as caught:
            await make(parse(section | keys), fake_host).send(make_report(stderr="disk full"))
        return caught.value

    return send


@pytest.mark.parametrize(
    ("replies", "keys", "words", "retry"),
    [
        ({"": "554 go away"}, {}, 'refuses the connection (554): "go away"; check `smtpHost`', False),
        ({"": "421 busy"}, {}, 'defers the connection (421): "busy"', True),
        ({"": None}, {}, "no greeting; if this port expects TLS from the start, set `tls: true`", True),
        ({"": "+OK POP3 ready"}, {}, "check `smtpHost` and `smtpPort`", False),
        ({}, {"tls": True}, "set `starttls: true` in place of `tls`", True),
        ({}, {"starttls": True}, "does not offer STARTTLS; check `smtpPort`, or send in the clear with", True),
        ({"EHLO": "550 who?", "HELO": "550 who?"}, {}, 'refuses the greeting (550): "who?"', False),
        ({"EHLO": "250-test\r\n250 STARTTLS"}, LOGIN, "no login without encryption; set `starttls: true`", True),
        ({"AUTH": "538 not like this"}, LOGIN, "set `starttls: true`", False),
        ({"AUTH": f"535 bad: sesame {TOKEN}"}, LOGIN, '"bad: *** ***"; check `username` and `password`', False),
        ({"AUTH": "550 5.7.30 no"}, LOGIN, "(550): Microsoft 365 has turned off logins by password; send", False),
        ({"MAIL": "550 5.7.30 no"}, LOGIN, 'by `apprise` with o365://; the server says "5.7.30 no"', False),
        ({"AUTH": "535 5.7.139 no"}, LOGIN, "(535): unless the password is wrong, Microsoft 365 has turned off", False),
        ({"AUTH": "535 5.7.3 see 5.7.139"}, LOGIN, "check `username` and `password`", False),
        ({"MAIL": "550 5.7.30 no"}, {}, "check `from`", False),
        ({"AUTH": "454 try later"}, LOGIN, 'defers the login (454): "try later"', True),
        ({"MAIL": "530 Must issue a STARTTLS command first"}, {}, 'command first"; set `starttls: true`', False),
        ({"MAIL": "530 who are you?"}, {}, "set `username` and `password`", False),
        ({"MAIL": "553 not yours"}, {}, 'refuses the sender (553): "not yours"; check `from`', False),
        ({"RCPT": "554 Relay access denied"}, {}, 'denied"; set `username` and `password`', False),
        ({"RCPT": "550-no such\r\n550 user\x1b"}, {}, 'ops@example.org (550): "no such user"; check `to`', False),
        ({"RCPT": "450 greylisted"}, {}, 'defers ops@example.org (450): "greylisted"', True),
        ({".": f"552 too big {'x' * 500}"}, {}, 'xx..."; check `from`, `subject` and `body`', False),
        ({".": "451 later"}, {}, 'defers the mail (451): "later"', True),
    ],
)
async def test_an_error_has_the_servers_words_and_the_likely_key(fail, replies, keys, words, retry):
    async with serve(replies) as port:
        error = await fail(port, **keys)
    assert words in str(error)
    assert (error.retry, error.partial) == (retry, False)


async def test_an_untrusted_certificate_is_named(fail):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    trustme.CA().issue_cert("127.0.0.1").configure_cert(context)
    async with serve({}, context) as port:
        error = await fail(port, tls=True)
    assert "the certificate is not trusted (unable to get local issuer certificate); trusted CAs: the" in str(error)


async def test_a_closed_port_is_named(fail):
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        error = await fail(bound.getsockname()[1])
    assert str(error).endswith("the connection is refused; check `smtpHost` and `smtpPort`")


@pytest.mark.parametrize(
    ("keys", "starttls"),
    [
        ({"smtpHost": "mail.test", **LOGIN}, True),
        ({"smtpHost": "192.0.2.25", "username": "cron"}, True),
        ({"smtpHost": "localhost.test", **LOGIN}, True),
        ({"smtpHost": "mail.test", **LOGIN, "starttls": False}, False),
        ({"smtpHost": "mail.test", **LOGIN, "tls": True}, False),
        ({"smtpHost": "mail.test", **LOGIN, "password": {"value": ""}}, None),  # None uses it if it is offered.
        ({"smtpHost": "mail.test"}, None),
        ({"smtpHost": "mail.test", "starttls": False}, False),
        ({"smtpHost": "mail.test", "smtpPort": 25}, False),
        ({"smtpHost": "mail.test", "smtpPort": 465, **LOGIN}, False),
        ({"smtpHost": "mail.test", "smtpPort": 465, **LOGIN, "tls": False}, True),
        ({"smtpHost": "::1", **LOGIN}, False),
        ({"smtpHost": "localhost", **LOGIN}, False),
    ],
)
async def test_a_login_to_another_machine_uses_starttls(fail, monkeypatch, keys, starttls):
    asked = []

    async def send(mail, *, start_tls, **_):
        asked.append(start_tls)
        raise aiosmtplib.SMTPConnectError("failed") from ssl.SSLCertVerificationError()

    monkeypatch.setattr(aiosmtplib, "send", send)
    monkeypatch.setattr(ssl.SSLCertVerificationError, "verify_message", "expired", raising=False)
    assert (await fail(587, **keys)).retry
    assert asked == ([None, False] if starttls is None else [starttls])
