"""Describes an SMTP failure with the server's words and the key of ``mail`` that is likely wrong."""

import re
import socket
import ssl
from base64 import b64encode
from typing import Final

import aiosmtplib
from msgspec import Struct

_MAX_WORDS_LENGTH: Final = 160
_ASKS_FOR_TLS: Final = re.compile(r"tls|ssl|encrypt", re.IGNORECASE)
_ASKS_FOR_LOGIN: Final = re.compile(r"relay|authenticat|log ?in", re.IGNORECASE)
_STEPS: Final = (
    (aiosmtplib.SMTPAuthenticationError, "the login", "check `username` and `password`"),
    (aiosmtplib.SMTPSenderRefused, "the sender", "check `from`"),
    (aiosmtplib.SMTPHeloError, "the greeting", "the greeting names the domain of `from`"),
    (aiosmtplib.SMTPDataError, "the mail", "check `from`, `subject` and `body`"),
    (aiosmtplib.SMTPConnectError, "the connection", "check `smtpHost` and `smtpPort`"),
)
"""By the type of a refusal: what the server has refused, and the usual remedy."""
_WITHOUT_PASSWORD: Final = "send through a connector without a login, through a relay, or by `apprise` with o365://"
_MICROSOFT_REFUSALS: Final = {
    (550, "5.7.30"): "Microsoft 365 has turned off logins by password",
    # Microsoft gives this code for a wrong password too. Its words tell which of the two applies.
    (535, "5.7.139"): "unless the password is wrong, Microsoft 365 has turned off logins by password for this account",
}
"""By the code and the enhanced status code of a reply."""


def may_come_from_starttls(error: Exception) -> bool:
    """Return False for an error that surely comes before or after STARTTLS."""
    if isinstance(error, aiosmtplib.SMTPConnectError):
        return isinstance(error.__cause__, ssl.SSLError)
    refusals = (aiosmtplib.SMTPSenderRefused, aiosmtplib.SMTPRecipientsRefused, aiosmtplib.SMTPDataError)
    return not isinstance(error, refusals)


class SmtpSession(Struct, frozen=True):
    """The settings of one connection that explain its failures. ``login`` is the user name and the password."""

    address: str
    tls: bool
    starttls: bool
    login: tuple[str, str] | None

    def describe_error(self, error: Exception) -> str:
        """Describe a failure of the whole mail."""
        if isinstance(error, aiosmtplib.SMTPResponseException) and error.code > 0:
            found = (step for step in _STEPS if isinstance(error, step[0]))
            _, subject, remedy = next(found, (None, "a command", ""))
            return self.describe_refusal(subject, error.code, error.message, remedy)
        return f"{self.address}: {self._describe_connection(error)}"

    def describe_refusal(self, subject: str, code: int, words: str, remedy: str) -> str:
        """Describe a reply that refuses ``subject``. ``remedy`` applies if the reply names no other cause."""
        refusal = f"the server {'defers' if code < 500 else 'refuses'} {subject} ({code})"
        enhanced_code = words.partition(" ")[0]
        if self.login is not None and (cause := _MICROSOFT_REFUSALS.get((code, enhanced_code))):
            # The remedy comes before Microsoft's long words, because `status` shows only the start of an error.
            return f'{refusal}: {cause}; {_WITHOUT_PASSWORD}; the server says "{self.quote(words)}"'
        is_encrypted = self.tls or self.starttls
        if not is_encrypted and (code in (523, 538) or _ASKS_FOR_TLS.search(words)):
            remedy = "set `starttls: true`"
        elif self.login is None and (code == 530 or _ASKS_FOR_LOGIN.search(words)):
            remedy = "set `username` and `password`"
        elif code < 500:
            remedy = ""
        return "; ".join(filter(None, (f'{refusal}: "{self.quote(words)}"', remedy)))

    def quote(self, words: str) -> str:
        """Return a server's words as one short line, without the password that it may echo."""
        if self.login is not None and self.login[1]:
            user, password = self.login
            plain = (f"\0{user}\0{password}", password)
            encoded = (b64encode(each.encode(errors="replace")).decode().rstrip("=") for each in plain)
            for secret in (*encoded, password):
                words = words.replace(secret, "***")
        line = " ".join("".join(char if char.isprintable() else " " for char in words).split())
        return line if len(line) <= _MAX_WORDS_LENGTH else f"{line[:_MAX_WORDS_LENGTH]}..."

    def _describe_connection(self, error: Exception) -> str:
        cause = error.__cause__ or error
        if isinstance(cause, ssl.SSLError):
            return self._describe_tls(cause)
        if isinstance(cause, socket.gaierror):
            return f"the name is not found ({cause.strerror}); check `smtpHost`"
        if isinstance(cause, ConnectionRefusedError):
            return "the connection is refused; check `smtpHost` and `smtpPort`"
        words = self.quote(str(error)).rstrip(".")
        if "STARTTLS extension" in words:
            return "the server does not offer STARTTLS; check `smtpPort`, or send in the clear with `starttls: false`"
        if "AUTH extension" in words:
            if self.tls or self.starttls:
                return "the server offers no login; check `smtpPort`, or remove `username`"
            return "the server offers no login without encryption; set `starttls: true`, or remove `username`"
        if isinstance(error, aiosmtplib.SMTPResponseException):
            return f"the answer is not SMTP ({self.quote(error.message)}); check `smtpHost` and `smtpPort`"
        if not isinstance(error, aiosmtplib.SMTPConnectError):
            return words or type(error).__name__
        # A port that expects TLS waits in silence, or hangs up.
        if not self.tls and isinstance(cause, aiosmtplib.SMTPTimeoutError | aiosmtplib.SMTPServerDisconnected):
            return "the server sends no greeting; if this port expects TLS from the start, set `tls: true`"
        return f"{words}; check `smtpHost` and `smtpPort`"

    def _describe_tls(self, error: ssl.SSLError) -> str:
        if isinstance(error, ssl.SSLCertVerificationError):
            remedy = "check `smtpHost`, name a private CA in SSL_CERT_FILE, or set `validate_certs: false`"
            fault = f"the certificate is not trusted ({error.verify_message.rstrip('.')})"
            return "; ".join([fault, *getattr(error, "__notes__", ()), remedy])  # A note names the trusted CAs.
        remedy = "if this port begins without TLS, set `starttls: true` in place of `tls`"
        return f"the TLS handshake fails ({error.reason}){f'; {remedy}' if self.tls else ''}"
