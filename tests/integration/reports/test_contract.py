"""The built-in notifiers pass the notifier contract, with a real mail server and real commands."""

import asyncio
import json
from email import message_from_bytes, policy

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness

pytestmark = pytest.mark.integration

POST = r"""
export LC_ALL=C
text="$CRONSTABLE_SUBJECT $CRONSTABLE_FAIL_REASON $CRONSTABLE_STDERR"
exec 3<>"/dev/tcp/${0/://}"
printf 'POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s' "${#text}" "$text" >&3
read -r _ status _ <&3
test "$status" = 200
"""


class TestSentry(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("sentry", 'dsn: {value: "http://${SECRET}@${RECEIVER}/1"}')


class TestShell(NotifierContract):
    @pytest.fixture
    def harness(self):
        section = {"command": ["bash", "-c", POST, "${RECEIVER}"]}
        return NotifierHarness("shell", json.dumps(section), has_statuses=False)


class Mailbox:
    """An SMTP handler that answers as the harness says, and quotes the password in its refusals."""

    def __init__(self, harness):
        self.harness = harness

    def log_in(self, server, session, envelope, mechanism, login):
        self.password = login.password.decode()
        return AuthResult(success=True)

    async def handle_DATA(self, server, session, envelope):
        mail = message_from_bytes(envelope.content, policy=policy.default)
        assert "forged" not in mail
        text = f"{self.password}\n{mail['Subject']}\n{mail.get_content()}"
        try:
            status = await asyncio.to_thread(self.harness.receive, text)
        except ConnectionError:
            server.transport.abort()
            return "421 closing"
        return {200: "250 taken", 503: f"451 later, {self.password}", 403: f"550 never, {self.password}"}[status]


class TestMail(NotifierContract):
    @pytest.fixture
    def harness(self, free_ports, caplog):
        caplog.set_level("ERROR", "mail.log")  # The server would log the password.
        (port,) = free_ports(1)
        section = {"from": "cron@example.org", "to": "ops@example.org", "smtpHost": "127.0.0.1", "smtpPort": port}
        section |= {"username": "cron", "password": {"value": "${SECRET}"}}
        mailbox = Mailbox(NotifierHarness("mail", json.dumps(section)))
        server = Controller(mailbox, "127.0.0.1", port, authenticator=mailbox.log_in, auth_require_tls=False)
        server.start()
        yield mailbox.harness
        server.stop()
