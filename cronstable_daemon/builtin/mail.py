"""The ``mail`` reporter, which sends reports over SMTP with optional TLS and login.

``mailto`` is a second reporter with the same keys, for the mail that cron has sent. As one more ``mail`` section, it
would be merged with the site's own in ``sharedDefaults``, and would replace the site's address and server.
"""

import copy
import os
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from email.utils import format_datetime, getaddresses
from ipaddress import ip_address
from typing import Final
lazy from email.message import EmailMessage
lazy from email.policy import SMTP
lazy from html import escape

from msgspec import Struct, structs
lazy import aiosmtplib
lazy import idna

from cronstable.api import (
    InvalidSettings,
    Json,
    NotifierBackend,
    Problem,
    Seconds,
    SecretSource,
    Section,
    Severity,
    hookimpl,
    strip_controls,
)
from cronstable.builtin.sections import reporter, secret, template, text
lazy from cronstable.api import (
    Host,
    Message,
    NotDelivered,
    Notifier,
    ProcessEnd,
    Report,
    UserProcesses,
    load_system_cas,
    template_variables,
)
lazy from cronstable_daemon.builtin.smtp_errors import SmtpSession, may_come_from_starttls
lazy from cronstable_daemon.builtin.templating import Templates, check_syntax, find_variables

SMTP_TIMEOUT: Final[Seconds] = 30.0
"""Timeout of each SMTP step (connect, greeting, login, each command), in seconds."""
SEND_TIMEOUT: Final[Seconds] = 90.0
SENDMAIL: Final = "/usr/sbin/sendmail"
_NOT_FOUND: Final = 127  # the exit code of a shell that cannot find a program
_OUTAGE_CODES: Final = frozenset({os.EX_TEMPFAIL, os.EX_NOHOST, os.EX_OSERR, os.EX_IOERR, os.EX_PROTOCOL})
"""The exit codes of a sendmail without a queue, such as msmtp, whose relay is down, is not found, or hangs up."""
_QUOTED_DEFERRAL: Final = re.compile(rb": 4\d\d[ -]")
"""An SMTP code of the class 4xx in sendmail's output."""
_QUOTED_REFUSAL: Final = re.compile(rb"(: |\()5\d\d[ -]")
"""An SMTP code of the class 5xx. sSMTP puts some replies in parentheses."""
_MAX_SUBJECT_LENGTH: Final = 200
_PART_LENGTH: Final = 30_000
"""So many characters always fit into one environment variable, which Linux limits to 128 KiB."""
_FILE_OR_COMMAND: Final = re.compile(r"""\s*"?[-/|.~$`\\]""")
"""The beginning of a path, a pipe, an option or a shell's variable."""
_LOCAL_NAME: Final = re.compile(r"\w[\w.!%+=$-]*")

type _Answer = tuple[dict[str, aiosmtplib.SMTPResponse], str]

SCHEMA = reporter(
    "mail",
    "Report by mail. Needs `from` and `to`.",
    [{"from": "cron@example.org", "to": "ops@example.org", "smtpHost": "localhost"}],
    smtpHost=text(f"The mail server, or the path of a program such as `{SENDMAIL}`. Defaults to `localhost`."),
    smtpPort={"type": "integer", "minimum": 1, "maximum": 65535, "default": 25, "description": "The SMTP port."},
    tls={
        "type": "boolean",
        "description": "Connect with TLS. It is the default on port 465, without `starttls: true`.",
    },
    starttls={
        "type": "boolean",
        "description": "Upgrade to TLS with STARTTLS. By default, a login to another machine does, and mail without a "
        "login tries it on port 587.",
    },
    validate_certs={"type": "boolean", "default": True, "description": "Check the server's certificate."},
    html={"type": "boolean", "default": False, "description": "Treat `body` as HTML and escape the values in it."},
    username=text("The user name for the mail server. The login follows the TLS handshake."),
    password=secret("The password for the mail server"),
    subject=template("The subject"),
    body=template("The body of the mail"),
    **{"from": text("The sender."), "to": text("The recipients, separated by commas.")},
)


_MAILTO_SCHEMA = reporter(
    "mailto",
    "Mail a run's output to the job's owner, as cron does. It has the keys of `mail`, and needs only `to`.",
    [{"to": "alice"}],
    **{**SCHEMA["properties"], "smtpHost": text(f"As in `mail`, but it defaults to `{SENDMAIL}`.")},
)


class MailSettings(Struct, frozen=True):
    """The parsed ``mail`` or ``mailto`` section. ``server`` is a host, or the path of sendmail.

    ``is_of_owner``: sendmail runs as the job's user. ``protects_login``: a login turns STARTTLS on.
    ``is_away``: this node is not the job's own server.
    ``tries_starttls``: mail without a login tries STARTTLS, and goes in the clear if that fails.
    """

    sender: str
    receivers: tuple[str, ...]
    server: str
    port: int
    tls: bool
    starttls: bool
    validate_certs: bool
    html: bool
    username: str | None
    password: SecretSource | None
    templates: tuple[tuple[str, str], ...]
    is_of_owner: bool = False
    protects_login: bool = False
    is_away: bool = False
    tries_starttls: bool = False

    @property
    def uses_sendmail(self) -> bool:
        return self.server.startswith("/")

    @property
    def may_encrypt(self) -> bool:
        return self.tls or self.starttls or self.protects_login or self.tries_starttls


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Provide the reporters ``mail`` and ``mailto``."""
    yield NotifierBackend(
        name="mail",
        factory="cronstable_daemon.builtin.mail:make",
        schema=SCHEMA,
        parse=parse,
        review_secret=review_password,
        check=check,
        list_variables=list_variables,
    )
    # It gets no groups, because a group lacks the output that cron has mailed.
    yield NotifierBackend(
        name="mailto",
        factory="cronstable_daemon.builtin.mailto:make",
        schema=_MAILTO_SCHEMA,
        parse=parse_mailto,
        review_secret=_review_mailto_password,
        check=check,
    )


def review_password(section: Section, problem: Problem, is_empty: bool) -> Problem | None:
    """Return the problem to report for the password. It may be empty, and it is not needed without an address."""
    if not (section.get("from") and section.get("to")):
        return None
    if not is_empty:
        return problem
    if not section.get("username"):
        return None
    message = f"mail is sent without a login: {problem.message}"
    return Problem(problem.path, message, Severity.ADVISORY, hint="fill in `password`, or remove `username`")


def parse(section: Section) -> MailSettings | None:
    """Parse the section, or return None if it has no sender or no recipients. Raises ``InvalidSettings``."""
    problems: list[Problem] = []
    sender = _parse_addresses("from", section, problems)
    receivers = _parse_addresses("to", section, problems)
    texts = tuple((key, str(section[key])) for key in ("subject", "body") if key in section)
    if texts:
        problems += check_syntax(section, ("subject", "body"))
    if section.get("tls") and section.get("starttls"):
        hint = "use `tls` for port 465, `starttls` for port 587"
        problems.append(Problem(("starttls",), "`tls` and `starttls` cannot be used together", hint=hint))
    if problems:
        raise InvalidSettings(problems)
    if not sender or not receivers:
        return None
    port, username = section.get("smtpPort"), section.get("username")
    password = None
    if "password" in section:
        password = SecretSource.of(section["password"]) or SecretSource("")
    server = str(section.get("smtpHost") or "localhost")
    starttls = section.get("starttls") is True
    tls = section.get("tls")
    if tls is None:
        tls = port == 465 and not starttls
    has_chosen = tls is True or section.get("starttls") is not None
    return MailSettings(
        sender=str(section["from"]).replace(sender[0], _encode_domain(sender[0])),
        receivers=tuple(map(_encode_domain, receivers)),
        server=server,
        port=port if isinstance(port, int) else 25,
        tls=tls is True,
        starttls=starttls,
        validate_certs=section.get("validate_certs") is not False,
        html=section.get("html") is True,
        username=username if isinstance(username, str) and username else None,
        password=password,
        templates=texts,
        protects_login=bool(username) and not has_chosen and not _is_local(server),
        tries_starttls=port == 587 and not has_chosen,
    )


def _is_local(server: str) -> bool:
    """Return True for sendmail and for loopback. Any other name may lead to another machine."""
    try:
        return ip_address(server).is_loopback
    except ValueError:
        return server.startswith("/") or server.lower() == "localhost"


def parse_mailto(section: Section) -> MailSettings | None:
    """Parse a ``mailto`` section, whose addresses may be the names of local users."""
    if _is_refused_by_cron(str(section.get("to") or "")):
        return None
    settings = parse(_add_mailto_defaults(section))
    if settings is None:
        return None
    if settings.uses_sendmail:
        return structs.replace(settings, is_of_owner=True)
    # A mail server refuses an address without a domain. Only sendmail adds one.
    return structs.replace(settings, sender=_qualify(settings.sender), receivers=(*map(_qualify, settings.receivers),))


def _is_refused_by_cron(recipients: str) -> bool:
    """Return True if a recipient is neither an address nor a name, such as ``/dev/null`` or ``|command``."""
    if _FILE_OR_COMMAND.match(recipients) and "<" not in recipients:
        return True  # The parser may find no address in such a text, or a harmless one.
    addresses = (address for _, address in getaddresses([recipients]) if address)
    return not all(map(_is_mailbox, addresses))


def _is_mailbox(address: str) -> bool:
    if "@" not in address:
        return _LOCAL_NAME.fullmatch(address) is not None
    return "|" not in address and _FILE_OR_COMMAND.match(address) is None


def _review_mailto_password(section: Section, problem: Problem, is_empty: bool) -> Problem | None:
    return review_password(_add_mailto_defaults(section), problem, is_empty)


def _add_mailto_defaults(section: Section) -> Section:
    return {**section, "from": section.get("from") or "root", "smtpHost": section.get("smtpHost") or SENDMAIL}


def _qualify(address: str) -> str:
    return address if "@" in address else f"{address}@localhost"


def check(settings: MailSettings) -> Iterator[Problem]:
    """Yield advisories for a server or a port that cannot work, and for a password that is missing or unused."""

    def advise(key: str, message: str, hint: str) -> Problem:
        return Problem((key,), message, Severity.ADVISORY, hint=hint)

    port = settings.port
    if re.fullmatch(r"\w+://.*|[^:]+:\d+", settings.server):
        yield advise("smtpHost", "is not a host name", "write only the name, and put the port into `smtpPort`")
    if port == 465 and not settings.tls:
        hint = f"set `tls: true`{' in place of `starttls`' if settings.starttls else ''}"
        yield advise("smtpPort", "port 465 expects TLS from the start, and `tls` is off", hint)
    elif port in (25, 587) and settings.tls:
        hint = "set `starttls: true` in place of `tls`, or `smtpPort: 465`"
        yield advise("tls", f"port {port} does not begin with TLS", hint)
    elif port == 587 and _stays_in_clear(settings):
        yield advise("smtpPort", "port 587 expects STARTTLS, and `starttls` is off", "set `starttls: true`")
    if settings.username is not None and settings.password is None:
        yield advise("username", "logs in with an empty password", "add `password`, or remove `username`")
    if settings.password in (None, SecretSource("")):
        return
    if settings.username is None:
        yield advise("password", "has no effect without `username`", "add `username`")


def _stays_in_clear(settings: MailSettings) -> bool:
    if settings.tries_starttls and settings.username is not None:
        return not settings.protects_login
    return not settings.may_encrypt


def list_variables(settings: MailSettings) -> Iterator[str]:
    """Yield the variables of the subject and the body."""
    if "body" not in dict(settings.templates):
        yield "message"
    for _, source in settings.templates:
        yield from find_variables(source)


def _parse_addresses(key: str, section: Section, problems: list[Problem]) -> tuple[str, ...]:
    value = section.get(key)
    if not isinstance(value, str) or not value.strip():
        return ()
    addresses = tuple(address for _, address in getaddresses([value]) if address)
    # A line break would end the header and begin another one.
    if not addresses or re.search(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]", value):
        problems.append(Problem((key,), "is not a mail address", hint="write name@host, or Name <name@host>"))
    return addresses


def _encode_domain(address: str) -> str:
    """Return the address with an international domain in its ASCII form, which every mail system takes."""
    name, at, domain = address.rpartition("@")
    if not at or domain.isascii():
        return address
    try:
        # Python's own codec follows the rules of 2003, which turn a sharp s into "ss", and so into another domain.
        return f"{name}@{idna.encode(domain, uts46=True).decode()}"
    except idna.IDNAError:
        return address  # The mail system refuses this recipient, and the others get the mail.


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier. Import its libraries now, so that the first mail does not block the event loop."""
    import email.policy  # noqa: F401 - preloaded
    import html  # noqa: F401 - preloaded

    import cronstable_daemon.builtin.smtp_errors  # noqa: F401 - preloaded, with aiosmtplib

    assert isinstance(settings, MailSettings)
    texts = dict(settings.templates)
    return Mail(settings, host, Templates(texts), Templates(texts, html=True) if settings.html else None)


class Mail:
    """Sends reports by mail. Implements ``Notifier`` and ``HasSendTimeout``."""

    longest_send = SEND_TIMEOUT

    def __init__(self, settings: MailSettings, host: Host, plain: Templates, html: Templates | None) -> None:
        self._settings = settings
        self._host = host
        self._plain = plain
        self._html = html
        self._tls = load_system_cas() if settings.may_encrypt and settings.validate_certs else None
        # These two differ in the copy that resends a mail to its deferred recipients.
        self._recipients = settings.receivers
        self._refusals: tuple[str, ...] = ()

    async def send(self, message: Message) -> str:
        """Send the message as one mail, unless it reports a success with an empty body."""
        variables = template_variables(message, os.environ)
        mail = self.compose(variables)
        if mail is None:
            return "no mail is sent for a success with an empty body"
        if not self._settings.uses_sendmail:
            return await self._send(mail)
        is_of_owner = self._settings.is_of_owner
        return await self._pass_to_sendmail(mail, message if is_of_owner and isinstance(message, Report) else None)

    def compose(self, variables: Mapping[str, Json]) -> EmailMessage | None:
        """Build the mail. Return None for a success with an empty body."""
        variables = {key: _strip_terminal_codes(value) for key, value in variables.items()}
        body = self._render_body(variables)
        if variables["event"] == "onSuccess" and not body.strip():
            return None
        mail = EmailMessage(policy=SMTP)
        mail["From"] = self._settings.sender
        mail["To"] = ", ".join(self._settings.receivers)
        mail["Subject"] = self._render_subject(variables)
        mail["Date"] = format_datetime(datetime.fromtimestamp(self._host.clock.now().wall, UTC))
        mail["Message-ID"] = f"<{self._host.ids.token(16)}@{_get_domain(self._settings.sender)}>"
        mail["Auto-Submitted"] = "auto-generated"
        if self._html is None:
            mail.set_content(_replace_surrogates(body))
        else:
            mail.set_content(_replace_surrogates(str(variables["message"] or variables["subject"])))
            mail.add_alternative(_replace_surrogates(body), subtype="html")
        return mail

    def _render_subject(self, variables: Mapping[str, Json]) -> str:
        subject = self._plain.render("subject", variables, self._host, str(variables["subject"]))
        if "subject" not in dict(self._settings.templates) and not variables["schedule"]:
            subject = f"cronstable {variables['event']}: {subject}"
        # A line break would inject a header. That includes one inside an encoded word ("=?"), because the email package
        # decodes such words.
        plain = re.sub(r"[\x00-\x20\x7f-\x9f\u2028\u2029]+", " ", subject).replace("=?", "= ?")
        return plain.strip()[:_MAX_SUBJECT_LENGTH]

    def _render_body(self, variables: Mapping[str, Json]) -> str:
        text = str(variables["message"])
        if self._html is None:
            return self._plain.render("body", variables, self._host, text)
        plain = f"<pre>{escape(text)}</pre>\n" if text else ""
        return self._html.render("body", variables, self._host, plain)

    async def _pass_to_sendmail(self, mail: EmailMessage, report: Report | None) -> str:
        """A plugin's process has no standard input, so a shell feeds the mail to sendmail from its environment."""
        program = self._settings.server
        addresses = (getaddresses([self._settings.sender])[0][1], *self._settings.receivers)
        needs_utf8 = not all(map(str.isascii, addresses))  # The part before the @ has no ASCII form.
        content = mail.as_bytes(policy=SMTP.clone(linesep="\n", utf8=needs_utf8)).decode()
        starts = range(0, len(content), _PART_LENGTH)
        parts = {f"CRONSTABLE_MAIL_{start}": content[start : start + _PART_LENGTH] for start in starts}
        script = "printf %s " + " ".join(f'"${name}"' for name in parts) + ' | "$@"'
        try:
            end = await self._run_sendmail(["/bin/sh", "-c", script, "sh", program, "-i", "-t"], parts, report)
        except OSError as error:
            raise NotDelivered(str(error)) from None
        if end.timed_out:
            raise NotDelivered(f"{program} has not taken the mail within {SMTP_TIMEOUT:g} s", retry=True)
        if end.exit_code == _NOT_FOUND:
            raise NotDelivered(f"{program} is not installed; install a mail system, or set `smtpHost`")
        if end.exit_code != 0:
            detail = f"\n{end.output.decode('utf-8', 'replace')}" if end.output else ""
            raise NotDelivered(f"{program} ended with {end.exit_code}{detail}", retry=_is_temporary(end))
        return f"{program} took the mail for {', '.join(self._recipients)}"

    async def _run_sendmail(self, argv: list[str], env: Mapping[str, str], report: Report | None) -> ProcessEnd:
        """Run sendmail as the job runs, if this node can. The daemon never vouches for another user's sender."""
        processes = self._host.processes
        sender = getaddresses([self._settings.sender])[0][1]
        # Without -f, the mail system chooses the address for bounces, as it does for cron.
        is_local = _qualify(sender).endswith("@localhost")
        with_sender = argv if is_local else [*argv, "-f", sender]
        if report is None or (report.job.options.user is None and report.job.options.inherits_environment):
            return await processes.run(with_sender, env=env, timeout=SMTP_TIMEOUT)
        if not isinstance(processes, UserProcesses):
            return await processes.run(argv, env=env, timeout=SMTP_TIMEOUT)
        owner = report.job.options
        if self._settings.is_away and owner.user is not None and not _has_run_here(report):
            # The account here may be a stranger's, whose ~/.msmtprc would decide where the mail goes.
            return await processes.run_as(None, argv, env=env, timeout=SMTP_TIMEOUT)
        try:
            return await processes.run_as(owner.user, with_sender, env=env, timeout=SMTP_TIMEOUT)
        except OSError as error:
            self._host.log.warning("mailto: sendmail runs as the daemon's user, and not as %s: %s", owner.user, error)
            return await processes.run_as(None, argv, env=env, timeout=SMTP_TIMEOUT)

    async def _send(self, mail: EmailMessage) -> str:
        settings = self._settings
        password = await settings.password.reveal_optional(self._host) if settings.password is not None else None
        # An empty password switches the login off.
        username = None if settings.password is not None and password is None else settings.username
        login = None if username is None else (username, password or "")
        starttls = settings.starttls
        if settings.protects_login:
            starttls = login is not None
        session = SmtpSession(f"{settings.server}:{settings.port}", settings.tls, starttls, login)

        async def submit(*, start_tls: bool | None) -> _Answer:
            return await aiosmtplib.send(
                mail,
                sender=getaddresses([settings.sender])[0][1],
                recipients=list(self._recipients),
                hostname=settings.server,
                port=settings.port,
                username=username,
                password=password if username is not None else None,
                use_tls=settings.tls,
                start_tls=start_tls,
                validate_certs=settings.validate_certs,
                tls_context=self._tls,
                timeout=SMTP_TIMEOUT,
                # Without this, the library does a blocking DNS lookup on the event loop.
                local_hostname=_get_domain(settings.sender),
            )

        try:
            if settings.tries_starttls and login is None:
                replies, words = await self._try_starttls(submit, session)
            else:
                replies, words = await submit(start_tls=starttls)
            refused = {address: (reply.code, reply.message) for address, reply in replies.items()}
        except aiosmtplib.SMTPRecipientsRefused as error:
            refused = {each.recipient: (each.code, each.message) for each in error.recipients}
        except (aiosmtplib.SMTPException, OSError) as error:
            is_final = isinstance(error, aiosmtplib.SMTPResponseException) and not 400 <= error.code < 500
            raise NotDelivered(session.describe_error(error), retry=not is_final) from None
        if refused or self._refusals:
            raise self._describe_refusals(session, refused)
        return f'{session.address} took the mail for {", ".join(self._recipients)}: "{session.quote(words)}"'

    async def _try_starttls(self, submit: Callable[..., Awaitable[_Answer]], session: SmtpSession) -> _Answer:
        """Use STARTTLS if the server offers it. Many relays have a certificate that nobody trusts, so it may fail."""
        try:
            return await submit(start_tls=None)
        except (aiosmtplib.SMTPException, OSError) as error:
            if not may_come_from_starttls(error):
                raise
            self._host.log.warning("mail: trying again without STARTTLS: %s", session.describe_error(error))
        return await submit(start_tls=False)

    def _describe_refusals(self, session: SmtpSession, refused: Mapping[str, tuple[int, str]]) -> NotDelivered:
        """Return the error for refused recipients. Only those with a temporary code are tried again."""
        texts = {address: session.describe_refusal(address, *reply, "check `to`") for address, reply in refused.items()}
        rest = copy.copy(self)
        rest._recipients = tuple(address for address, (code, _) in refused.items() if code < 500)
        rest._refusals += tuple(texts[address] for address, (code, _) in refused.items() if code >= 500)
        is_partial = len(rest._recipients) + len(rest._refusals) < len(set(self._settings.receivers))
        reason = "; ".join([*self._refusals, *texts.values(), *["the other recipients got the mail"] * is_partial])
        is_deferred = bool(rest._recipients)
        return NotDelivered(reason, retry=is_deferred, partial=is_partial, rest=rest if is_deferred else None)


def _has_run_here(report: Report) -> bool:
    """Return True if the report's run took place on the sending node."""
    if not report.job.options.runs_on(report.node):
        return False  # The sample of `test-alert` names this node for every job.
    is_own_row = report.record.node in (None, report.node)  # Only the rows of other nodes always have a name.
    return is_own_row and report.record.started_at is not None


def _is_temporary(end: ProcessEnd) -> bool:
    """Return True if a sendmail that has failed may take the mail later."""
    if end.exit_code == os.EX_UNAVAILABLE:
        # msmtp has this code both for a deferral and for a refusal, so the relay's code decides.
        return _QUOTED_DEFERRAL.search(end.output) is not None
    if end.exit_code == 1:
        # sSMTP and BusyBox have this code for every failure, also if they cannot connect.
        return _QUOTED_REFUSAL.search(end.output) is None
    return end.exit_code in _OUTAGE_CODES


def _strip_terminal_codes(value: Json) -> Json:
    """Remove ANSI escapes and control characters from text. Mail servers may refuse them, and readers show garbage."""
    if not isinstance(value, str):
        return value
    return strip_controls(re.sub(r"[\v\f\x85]", "\n", _replace_surrogates(value)))


def _replace_surrogates(text: str) -> str:
    """Replace lone surrogates, which come from environment variables that are not valid UTF-8."""
    return text.encode("utf-8", "replace").decode()


def _get_domain(sender: str) -> str:
    domain = getaddresses([sender])[0][1].rpartition("@")[2]
    return domain if re.fullmatch(r"[A-Za-z0-9.-]+", domain) else "localhost"
