"""Mail headers, bodies and settings, including protection against header injection."""

import asyncio
import subprocess
from collections.abc import Callable, Mapping
from email import message_from_bytes, policy
from email.message import EmailMessage
from types import SimpleNamespace
from unittest.mock import AsyncMock

import anyio
import pytest

from cronstable.messages.variables import template_variables
from cronstable.model.job import Json
from cronstable.plugin.contract.notifier import LeaderChange, Message, Report
from cronstable.plugin.contract.system import ProcessEnd
from cronstable.plugin.errors import InvalidSettings, NotDelivered
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin import mail as mail_reporter
from cronstable_daemon.builtin.mail import MailSettings, make, parse

MakeReport = Callable[..., Report]

SECTION: Mapping[str, Json] = {"from": "Cron <cron@example.org>", "to": "ops@example.org, Bo <bo@example.org>"}


def compose(host: FakeHost, message: Message, **section: Json) -> EmailMessage | None:
    settings = parse({**SECTION, **section})
    return make(settings, host).compose(template_variables(message))


def composed(host: FakeHost, message: Message, **section: Json) -> EmailMessage:
    mail = compose(host, message, **section)
    assert mail is not None
    return mail


def text_of(mail: EmailMessage) -> str:
    part = mail.get_body(("plain",))
    assert part is not None
    return str(part.get_content())


def test_a_mail_has_every_header_that_servers_ask_for(fake_host: FakeHost, make_report: MakeReport) -> None:
    mail = composed(fake_host, make_report(stderr="disk full\n"))
    assert mail["Date"] == "Thu, 01 Jan 2026 00:00:00 +0000"
    assert mail["Message-ID"].startswith("<")
    assert mail["Message-ID"].endswith("@example.org>")
    assert (mail["From"], mail["To"]) == ("Cron <cron@example.org>", "ops@example.org, bo@example.org")
    assert mail["Subject"] == "Cron job 'backup' failed"
    assert "reason: exit 3" in text_of(mail)
    assert "disk full" in text_of(mail)


def test_encoded_words_in_output_cannot_inject_headers(fake_host: FakeHost, make_report: MakeReport) -> None:
    # Within an encoded word: a line break and Bcc. The email package decodes it when it is given as text.
    evil = make_report(stdout="=?utf-8?b?DQpCY2M6IGV2ZUBleGFtcGxlLm5ldA==?= =?utf-8?q?=0D=0ABcc:_eve?=")
    mail = composed(fake_host, evil, subject="{{ stdout }}")
    read = message_from_bytes(bytes(mail), policy=policy.default)
    assert read["Bcc"] is None
    assert set(read.keys()) == set(composed(fake_host, make_report()).keys())
    assert "\n" not in str(read["Subject"])


@pytest.mark.parametrize("html", [False, True])
def test_lone_surrogates_are_replaced(fake_host: FakeHost, make_report: MakeReport, *, html: bool) -> None:
    # Python decodes environment bytes that are not UTF-8 to lone surrogates.
    mail = composed(fake_host, make_report(stdout="a\udcffb"), body="{{ stdout }}", html=html)
    assert b"Subject: " in bytes(mail)


def test_each_mail_has_an_id_of_its_own(fake_host: FakeHost, make_report: MakeReport) -> None:
    ids = {composed(fake_host, make_report())["Message-ID"] for _ in range(10)}
    assert len(ids) == 10


def test_no_job_can_write_headers(fake_host: FakeHost, make_report: MakeReport) -> None:
    evil = make_report(stdout="x\r\nBcc: eve@example.net\r\n\r\nhello\u2028Bcc: eve@example.net")
    mail = composed(fake_host, evil, subject="{{ name }} {{ stdout }}", body="{{ stdout }}")
    assert "\n" not in mail["Subject"]
    assert mail["Bcc"] is None
    head = bytes(mail).partition(b"\r\n\r\n")[0]
    assert b"\r\nBcc" not in head
    assert mail.get_all("Subject") == [mail["Subject"]]


@pytest.mark.parametrize("line_break", ["\n", "\x85", "\u2028"])
@pytest.mark.parametrize("key", ["from", "to"])
def test_an_address_with_a_line_break_is_refused(key: str, line_break: str) -> None:
    with pytest.raises(InvalidSettings, match="not a mail address"):
        parse({**SECTION, key: f"a@example.org{line_break}Bcc: eve@example.net"})


def test_a_success_with_an_empty_body_sends_no_mail(fake_host: FakeHost, make_report: MakeReport) -> None:
    assert compose(fake_host, make_report("onSuccess")) is None
    assert compose(fake_host, make_report("onSuccess"), body=" {{ stdout }}\n") is None
    assert compose(fake_host, make_report("onSuccess", stdout="12 files")) is not None
    assert compose(fake_host, make_report("onSuccess"), body="all went well") is not None
    assert compose(fake_host, make_report("onFailure"), body="{{ stdout }}") is not None


def test_html_is_escaped_and_has_a_plain_text_part(fake_host: FakeHost, make_report: MakeReport) -> None:
    failed = make_report(stderr="<script>alert(1)</script>")
    for body in ({}, {"body": "<p>{{ stderr }}</p>"}):
        mail = composed(fake_host, failed, html=True, **body)
        html = mail.get_body(("html",))
        assert html is not None
        assert "<script>" not in html.get_content()
        assert "&lt;script&gt;" in html.get_content()
        assert "<script>alert(1)</script>" in text_of(mail)


def test_a_template_that_fails_sends_the_plain_report(fake_host: FakeHost, make_report: MakeReport) -> None:
    mail = composed(fake_host, make_report(), subject="{{ 1 // 0 }}", body="{{ name + 1 }}")
    assert mail["Subject"] == "Cron job 'backup' failed"
    assert "reason: " in text_of(mail)
    assert len(fake_host.logged("job backup: the template")) == 2


def test_an_event_of_the_cluster_is_named_in_the_subject(fake_host: FakeHost) -> None:
    mail = composed(fake_host, LeaderChange("node-a", True, "node-a", 0.0, "elected at start", "host-1"))
    assert mail["Subject"] == "cronstable leader_change: node node-a became the leader"
    assert "became the leader (elected at start)" in text_of(mail)


@pytest.mark.parametrize("missing", ["from", "to"])
def test_mail_is_off_without_a_sender_or_recipients(missing: str) -> None:
    assert parse({**SECTION, missing: None}) is None
    assert parse({**SECTION, missing: "  "}) is None


def test_the_default_settings() -> None:
    settings = parse(SECTION)
    assert isinstance(settings, MailSettings)
    found = (settings.server, settings.port, settings.tls, settings.starttls, settings.validate_certs, settings.html)
    assert found == ("localhost", 25, False, False, True, False)


def test_tls_and_starttls_exclude_each_other() -> None:
    with pytest.raises(InvalidSettings, match="cannot be used together"):
        parse({**SECTION, "tls": True, "starttls": True})


def test_a_mistake_in_a_template_is_a_finding() -> None:
    with pytest.raises(InvalidSettings) as raised:
        parse({**SECTION, "subject": "{{ name", "body": "{% if %}"})
    assert [problem.path for problem in raised.value.problems] == [("subject",), ("body",)]


def test_settings_do_not_show_the_password() -> None:
    assert "sesame" not in repr(parse({**SECTION, "password": {"value": "sesame"}}))


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("greeting", "words"), [(b"", "no greeting; .* set `tls: true`"), (b"220 mail.example.org\r\n", "Timed out")]
)
async def test_a_hanging_server_times_out(
    monkeypatch: pytest.MonkeyPatch, fake_host: FakeHost, make_report: MakeReport, greeting: bytes, words: str
) -> None:
    monkeypatch.setattr(mail_reporter, "SMTP_TIMEOUT", 0.2)
    over = asyncio.Event()

    async def hang(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting)
        await over.wait()
        writer.close()

    server = await asyncio.start_server(hang, "127.0.0.1", 0)
    settings = parse({**SECTION, "smtpHost": "127.0.0.1", "smtpPort": server.sockets[0].getsockname()[1]})
    try:
        with anyio.fail_after(20), pytest.raises(NotDelivered, match=words) as caught:
            await make(settings, fake_host).send(make_report(stderr="disk full"))
        assert caught.value.retry
    finally:
        over.set()
        server.close()
        await server.wait_closed()


@pytest.mark.parametrize(
    "output", ["\x1b[1;31mred\x1b(B\x1b[m\tü", "r\0e\x07d\x7f\tü\x1b", "\x1b]8;;http://h\x1b\\red\x1b]8;;\x07\tü"]
)
def test_terminal_codes_are_removed(fake_host, make_report, output) -> None:
    mail = composed(fake_host, make_report(stderr=output), subject="{{ stderr }}")
    assert mail["Subject"] == "red ü"
    assert text_of(mail).splitlines()[-1] == "red\tü"


@pytest.mark.parametrize(
    ("section", "expected"),
    [
        ({"to": "alice, b@example.org"}, ("root", ("alice", "b@example.org"), "/usr/sbin/sendmail")),
        (
            {"to": "alice, b@example.org", "smtpHost": "mx"},
            ("root@localhost", ("alice@localhost", "b@example.org"), "mx"),
        ),
        ({"to": ""}, None),
    ],
)
def test_mailto_takes_the_names_of_local_users(section, expected):
    settings = mail_reporter.parse_mailto(section)
    assert (settings and (settings.sender, settings.receivers, settings.server)) == expected


@pytest.mark.parametrize(
    "to",
    ["/dev/null", "|/usr/bin/logger -t x", '"|cat"', "-oQ/tmp", "-x@example.org", "ann,/dev/null", "ann|cat", "~/mbox"],
)
@pytest.mark.parametrize("server", ["", "localhost"])
def test_mailto_sends_nothing_where_cron_sends_nothing(to, server):
    assert mail_reporter.parse_mailto({"to": to, "smtpHost": server}) is None


@pytest.mark.parametrize("to", ["_apt", "www-data, a.b", "o'neil/ops@example.org", '"-Ops | A/B" <ops@example.org>'])
def test_mailto_takes_unusual_addresses(to):
    assert mail_reporter.parse_mailto({"to": to}) is not None


class RealProcesses:
    async def run(self, argv, *, env, timeout):
        done = subprocess.run(argv, env=env, capture_output=True, timeout=timeout, check=False)  # noqa: ASYNC221 - short
        return ProcessEnd(done.returncode, output=done.stderr)


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ('echo "$@" >$0.arguments; cat >$0.mail', None),
        ("echo no such user >&2; exit 67", "ended with 67\nno such user"),
        (None, "is not installed"),
    ],
)
def test_sendmail_gets_a_long_mail_as_text(tmp_path, make_report, script, error):
    program = tmp_path / "sendmail"
    if script:
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
    body = "$(date) `id` 100%s \\n \u00e4\n.\n" * 8000
    settings = parse({"to": "alice", "from": "Me <me@example.org>", "body": body, "smtpHost": str(program)})

    async def send():
        await make(settings, FakeHost(VirtualClock.of_loop(), processes=RealProcesses())).send(make_report())

    if error:
        with pytest.raises(NotDelivered, match=error):
            run_virtual(send)
        return
    run_virtual(send)
    mail = message_from_bytes((tmp_path / "sendmail.mail").read_bytes(), policy=policy.default)
    assert (mail["To"], text_of(mail) == body) == ("alice", True)
    assert (tmp_path / "sendmail.arguments").read_text() == "-i -t -f me@example.org\n"


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("ops@M\u00fcller.example", "ops@xn--mller-kva.example"),
        ("ops@stra\u00dfe.example", "ops@xn--strae-oqa.example"),
        ("j\u00f6rg@m\u00fcller.example", "j\u00f6rg@xn--mller-kva.example"),
        ("j\u00f6rg", "j\u00f6rg"),
        ("ops@-\u00fc.example", "ops@-\u00fc.example"),
    ],
)
@pytest.mark.parametrize("key", ["from", "to"])
def test_sendmail_gets_an_international_address(tmp_path, make_report, key, written, sent):
    program = tmp_path / "sendmail"
    program.write_text("#!/bin/sh\ncat >$0.mail\n")
    program.chmod(0o755)
    value, header = (f"Me <{each}>" if key == "from" else f"alice, {each}" for each in (written, sent))
    settings = parse({"to": "alice", "from": "root", "smtpHost": str(program), key: value})

    async def send():
        await make(settings, FakeHost(VirtualClock.of_loop(), processes=RealProcesses())).send(make_report())

    run_virtual(send)
    assert f"{key.title()}: {header}" in (tmp_path / "sendmail.mail").read_text().splitlines()


@pytest.mark.parametrize(
    ("end", "retry"),
    [
        *((ProcessEnd(code), True) for code in (68, 71, 74, 75, 76)),
        *((ProcessEnd(code), False) for code in (2, 65, 67, 69, 77, 78, 127)),
        (ProcessEnd(1, output=b"sendmail: Cannot open mail.example.org:587\n"), True),
        (ProcessEnd(1, output=b"sendmail: RCPT TO:<a@example.org> (450 4.2.0 greylisted)"), True),
        (ProcessEnd(1, output=b"sendmail: RCPT TO:<a@example.org> (550 5.1.1 no such user)"), False),
        (ProcessEnd(1, output=b"sendmail: Authorization failed (535 5.7.8 wrong password)"), False),
        (ProcessEnd(1, output=b"sendmail: 554 5.7.1 spam"), False),
        (ProcessEnd(69, output=b"msmtp: server message: 451 4.7.1 greylisted"), True),
        (ProcessEnd(69, output=b"msmtp: server message: 554 5.7.1 spam, score 451 of 500"), False),
        (ProcessEnd(-15, timed_out=True), True),
    ],
)
def test_sendmail_is_tried_again_only_after_an_outage(make_report, end, retry):
    settings = parse({"to": "alice", "from": "root", "smtpHost": "/usr/sbin/sendmail"})
    processes = SimpleNamespace(run=AsyncMock(return_value=end))

    async def send():
        await make(settings, FakeHost(VirtualClock.of_loop(), processes=processes)).send(make_report())

    with pytest.raises(NotDelivered) as raised:
        run_virtual(send)
    assert raised.value.retry == retry
