"""The mail reporter against a real SMTP server."""

import json
import socket
from typing import Any

import pytest

pytestmark = pytest.mark.integration


def config(port, command="exit 3", hook="onFailure", **mail):
    section = {"from": "Cron <cron@example.org>", "to": "ops@example.org", "smtpHost": "localhost", "smtpPort": port}
    job = {
        "name": "loud",
        "command": command,
        "schedule": "@reboot",
        "captureStdout": True,
        hook: {"report": {"mail": {**section, **mail}}},
    }
    # JSON is YAML.
    return json.dumps({"jobs": [job]})


LOGIN: dict[str, Any] = {"username": "cron", "password": {"fromEnvVar": "MAIL_PASSWORD"}}
SECRETS = {"MAIL_PASSWORD": "sesame street"}


def test_a_mail_has_date_and_message_id(daemon, mail_server, case):
    wanted = case("report-mail-has-date-and-message-id")["expected"]["headers"]
    server = mail_server()
    running = daemon(config(server.port, "echo 12 files; echo disk full >&2; exit 3"))
    (mail,) = server.arrived()
    assert [name for name in wanted if mail[name]] == wanted
    assert server.receivers == [["ops@example.org"]]
    body = mail.get_body()
    assert body is not None
    text = str(body.get_content())
    for words in ("exit 3", "12 files", "disk full"):
        assert words in text
    assert running.stop() == 0


@pytest.mark.parametrize(
    ("name", "server_has", "section"),
    [
        ("report-mail-starttls-login", {"starttls": True}, {"starttls": True}),
        ("extra/report-mail-tls-from-the-first-byte", {"tls": True}, {"tls": True}),
    ],
)
def test_the_login_comes_after_tls(daemon, mail_server, authority, case, name, server_has, section):
    wanted = case(name)["expected"]
    server = mail_server(login=True, **server_has)
    text = config(server.port, **section, **LOGIN)
    running = daemon(text, level="DEBUG", SSL_CERT_FILE=authority[1], **SECRETS)
    server.arrived()
    assert server.commands == wanted["order"]
    assert server.logins == [(b"cron", b"sesame street")]
    assert running.stop() == 0
    assert wanted["password_never_logged"]
    assert "sesame" not in running.text


def test_a_server_with_an_unknown_certificate_gets_neither_mail_nor_password(daemon, mail_server, case):
    wanted = case("extra/report-mail-refuses-an-unknown-certificate")["expected"]
    server = mail_server(login=True, starttls=True)
    running = daemon(config(server.port, starttls=True, **LOGIN), level="DEBUG", **SECRETS)
    running.wait_for("retrying in")
    assert (len(server.mails), len(server.logins)) == (wanted["mails"], wanted["logins"])
    assert "sesame" not in running.text


def test_certificate_validation_can_be_disabled(daemon, mail_server):
    server = mail_server(starttls=True)
    daemon(config(server.port, starttls=True, validate_certs=False))
    assert len(server.arrived()) == 1


def test_a_wrong_password_is_neither_retried_nor_logged(daemon, mail_server, authority):
    server = mail_server(login=True, starttls=True)
    text = config(server.port, starttls=True, **LOGIN)
    running = daemon(text, level="DEBUG", SSL_CERT_FILE=authority[1], MAIL_PASSWORD="open sesame")
    running.wait_for("mail could not be told: the server refuses the login (535)")
    assert running.stop() == 0
    assert "sesame" not in running.text
    assert "retrying" not in running.text
    assert set(server.logins) == {(b"cron", b"open sesame")}


def test_html_mail_has_a_plain_text_part(daemon, mail_server, case):
    wanted = case("extra/report-mail-html-has-plain-text")
    server = mail_server()
    body = "<p>{{ name }}</p><pre>{{ stderr }}</pre>"
    daemon(config(server.port, wanted["input"]["job"]["command"], html=True, body=body))
    (mail,) = server.arrived()
    assert [name for name in wanted["expected"]["headers"] if mail[name] is None] == []
    assert [part.get_content_type() for part in mail.iter_parts()] == wanted["expected"]["parts"]
    html = mail.get_body(("html",))
    assert html is not None
    assert wanted["expected"]["html_contains"] in html.get_content()


def test_a_success_without_output_sends_no_mail(daemon, mail_server, case):
    wanted = case("extra/report-mail-success-without-output")["expected"]
    server = mail_server()
    text = json.loads(config(server.port, "true", "onSuccess"))
    loud = {**text["jobs"][0], "name": "second", "command": "echo 12 files"}
    running = daemon(json.dumps({"jobs": [*text["jobs"], loud]}))
    running.wait_for("job loud: success")
    server.arrived()
    assert running.stop() == 0
    assert [mail["Subject"] for mail in server.mails] == ["Cron job 'second' succeeded"] * wanted["mails"]


def test_output_cannot_write_headers(daemon, mail_server, case):
    wanted = case("extra/report-mail-header-injection")
    server = mail_server()
    daemon(config(server.port, wanted["input"]["job"]["command"], subject=wanted["input"]["subject"]))
    (mail,) = server.arrived()
    assert server.receivers == [wanted["expected"]["receivers"]]
    assert [name for name in wanted["expected"]["headers_absent"] if mail[name] is not None] == []
    assert "Bcc: eve@example.net" in mail["Subject"]


def test_an_unreachable_server_is_logged_with_its_address(daemon):
    running = daemon(config(1))
    running.wait_for("job loud: onFailure: mail: localhost:1: ")


def test_a_refused_recipient_is_logged_and_the_others_get_one_mail(daemon, mail_server):
    server = mail_server()
    running = daemon(config(server.port, to="gone@example.org, ops@example.org"))
    running.wait_for("mail could not be told: the server refuses gone@example.org (550)")
    assert running.stop() == 0
    assert server.receivers == [["ops@example.org"]]


def test_mailto_sends_each_run_with_output_once_and_a_silent_failure_once(daemon, mail_server, tmp_path):
    server = mail_server()
    hook = {"report": {"mailto": {"to": "alice", "smtpHost": "localhost", "smtpPort": server.port}}}
    steps = ["exit 1", "exit 1", "echo disk full; exit 2", "echo warning", "echo denied; exit 2"]
    cases = " ".join(f"{number}) {step};;" for number, step in enumerate(steps, start=1))
    job = {"name": "check", "schedule": "* * * * * * *", "concurrencyPolicy": "Forbid", "captureStdout": True}
    job["command"] = f"echo >>{tmp_path}/runs; case $(wc -l <{tmp_path}/runs) in {cases} esac"
    running = daemon(json.dumps({"defaults": dict.fromkeys(("onSuccess", "onFailure", "alert"), hook), "jobs": [job]}))
    server.arrived(6)
    assert running.stop() == 0
    mails = [(mail["Subject"].split("' ")[1], mail.get_body().get_content()) for mail in server.arrived(6)]
    assert sorted(subject.removesuffix(f" on {socket.gethostname()}") for subject, _ in mails) == [
        *("failed", "failed", "has failed", "has printed output", "has recovered", "has recovered")
    ]
    assert [sum(word in body.splitlines() for _, body in mails) for word in ("disk full", "warning", "denied")] == [
        1,
        1,
        1,
    ]
    assert server.receivers == [["alice@localhost"]] * 6
