"""TLS options that verify the server. By default, Celery checks no Redis certificate and no AMQP host name."""

import ssl
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from kombu.utils.url import parse_url

from cronstable.api import TlsFiles, export_system_cas, load_key_pair
from cronstable_celery.client.errors import Failure


def build_tls_options(url: str, files: TlsFiles, configured: object) -> dict[str, Any]:
    """Return the options for a rediss:// or amqps:// URL. Those in the URL and the app's settings take precedence.

    Raise ``Failure`` if the client key is encrypted and the options have no passphrase.
    """
    prefix = "ssl_" if url.startswith("rediss") else ""
    defaults = {"cert_reqs": ssl.CERT_REQUIRED, "ca_certs": files.ca, "certfile": files.cert, "keyfile": files.key}
    options: dict[str, Any] = {prefix + key: value for key, value in defaults.items()}
    options |= configured if isinstance(configured, dict) else {}
    if isinstance(in_url := parse_url(url).get("ssl"), dict):
        options |= {prefix + key.removeprefix("ssl_"): value for key, value in in_url.items()}
    if (cert := options[f"{prefix}certfile"]) and not options.get("ssl_password"):
        _refuse_encrypted_key(cert, options[f"{prefix}keyfile"])
    if options[f"{prefix}cert_reqs"] in (ssl.CERT_NONE, None, "none", "CERT_NONE"):
        return options
    if not any(options.get(prefix + key) for key in ("ca_certs", "ca_path", "ca_data")):
        # Without any CA, the driver reports the failed verification.
        with suppress(OSError):
            options[f"{prefix}ca_certs"] = export_system_cas()
    return {"ssl_check_hostname": True, **options} if prefix else {"server_hostname": urlsplit(url).hostname, **options}


def turn_strict_mode_off() -> None:
    """Let every driver of this process accept a CA without key usage, as the daemon's own clients do.

    An option for the driver would miss the connections that only the app's settings encrypt, such as Sentinel's.
    """
    create_strict = ssl.create_default_context

    def create_context(purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH, **cas: Any) -> ssl.SSLContext:
        context = create_strict(purpose, **cas)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    ssl.create_default_context = create_context


def _refuse_encrypted_key(cert: str, key: str | None) -> None:
    try:
        # The driver reports every other problem of the files.
        with suppress(OSError):
            load_key_pair(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), cert, key)
    except ValueError as error:
        raise Failure(f"{key or cert} cannot be used: {error}") from None
