"""Parses the ``cluster.kubernetes`` section."""

import re
from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from msgspec import Struct, convert, field
from msgspec.structs import replace

from cronstable.api import InvalidSettings, Problem, Seconds, Section, Severity
from cronstable_k8s.kubeconfig import check_url, redact

ADVISED_MIN_RETRY: Final = 0.5
"""The retry period in seconds below which an advisory warns about load on the apiserver."""

_LABEL: Final = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_IS_LABEL: Final = re.compile(_LABEL)
_IS_SUBDOMAIN: Final = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")


class ClientLibrary(StrEnum):
    """The client used for the apiserver. ``AUTO`` picks the official client if it is installed, else plain HTTP."""

    AUTO = "auto"
    HTTP = "http"
    LIBRARY = "library"


class KubernetesSettings(Struct, frozen=True, rename="camel"):
    """The parsed ``cluster.kubernetes`` section. Times are in seconds, and None means that the key is not set."""

    name: str = field(name="leaseName", default="cronstable-leader")
    namespace: str | None = field(name="leaseNamespace", default=None)
    duration: int = field(name="leaseDurationSeconds", default=15)
    renew_deadline: Seconds = field(name="renewDeadlineSeconds", default=10.0)
    retry: Seconds = field(name="retryPeriodSeconds", default=2.0)
    identity: str | None = None
    kubeconfig: str | None = None
    api_server: str | None = None
    client_library: ClientLibrary = ClientLibrary.AUTO
    section: str = "cluster.kubernetes"
    """The key that messages about the credentials name."""


def parse(section: Section) -> KubernetesSettings:
    """Parse a section that matches its schema. Raise ``InvalidSettings`` with all problems."""
    settings = convert(section, KubernetesSettings)
    problems = [
        *_check_name("leaseName", settings.name, _IS_SUBDOMAIN, 253),
        *_check_name("leaseNamespace", settings.namespace, _IS_LABEL, 63),
        *_check_times(settings.duration, settings.renew_deadline, settings.retry),
        *_check_text("identity", settings.identity),
        *_check_text("kubeconfig", settings.kubeconfig),
        *_check_api_server(settings.api_server),
    ]
    if problems:
        raise InvalidSettings(problems)
    return replace(settings, api_server=settings.api_server and settings.api_server.strip().rstrip("/"))


def find_advisories(section: Section) -> Iterator[Problem]:
    """Yield an advisory if the retry period is short enough to burden the apiserver."""
    retry = section.get("retryPeriodSeconds")
    if isinstance(retry, int | float) and 0 < retry < ADVISED_MIN_RETRY:
        yield Problem(
            ("retryPeriodSeconds",),
            f"retryPeriodSeconds {retry:g} makes each node ask the apiserver {1 / retry:.0f} times a second",
            severity=Severity.ADVISORY,
            hint="2 is enough: if the role allows a watch, a release is still seen at once",
        )


def _check_name(key: str, name: str | None, pattern: re.Pattern[str], longest: int) -> Iterator[Problem]:
    if name is not None and not (len(name) <= longest and pattern.fullmatch(name)):
        kind = "subdomain: labels with dots between them" if longest > 63 else "label"
        yield Problem(
            (key,),
            f"{key} {name!r:.80} is not a valid Kubernetes name",
            allowed=(f"an RFC 1123 {kind}, at most {longest} characters",),
            hint="lower-case letters, digits and '-', beginning and ending with a letter or digit",
        )


def _check_times(duration: int, deadline: Seconds, retry: Seconds) -> Iterator[Problem]:
    if retry >= deadline:
        message = f"retryPeriodSeconds {retry:g} must be less than renewDeadlineSeconds {deadline:g}"
        yield Problem(("retryPeriodSeconds",), message, hint="a renewal needs more than one try")
    if deadline >= duration:
        message = f"leaseDurationSeconds {duration} must be more than renewDeadlineSeconds {deadline:g}"
        yield Problem(("leaseDurationSeconds",), message, hint="or the lease ends while it is renewed")
    elif retry < deadline and deadline + retry >= duration:
        message = f"renewDeadlineSeconds {deadline:g} + retryPeriodSeconds {retry:g} must be less than {duration}"
        hint = "a holder that begins to renew a retry period late must be done before leaseDurationSeconds is over"
        yield Problem(("renewDeadlineSeconds",), message, hint=hint)


def _check_text(key: str, text: str | None) -> Iterator[Problem]:
    if text is not None and (not text.strip() or "\0" in text):
        yield Problem((key,), f"{key} must not be blank", hint="leave the key out")


def _check_api_server(url: str | None) -> Iterator[Problem]:
    if url is not None and (reason := check_url(url.strip(), ("https",))):
        message = f"apiServer {redact(url.strip())!r:.200} is not usable: {reason}"
        yield Problem(("apiServer",), message, hint="write https://HOST:PORT")
