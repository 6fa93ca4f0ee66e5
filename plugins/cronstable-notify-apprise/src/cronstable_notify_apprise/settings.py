"""Parses the ``apprise`` section. Files and variables are not read until a message is sent."""

from dataclasses import dataclass
from functools import lru_cache

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource, Section
lazy from cronstable_notify_apprise.services import WrongUrl, open_service


@dataclass(frozen=True, slots=True)
class AppriseSettings:
    """A parsed ``apprise`` section. ``url`` holds one URL per line. ``timeout`` applies to each of them."""

    url: SecretSource
    timeout: Seconds


def parse(section: Section) -> AppriseSettings | None:
    """Parse a validated section. Return None if it has no URL, and raise ``InvalidSettings`` for a wrong ``value``."""
    url = SecretSource.of(section.get("url"))
    if url is None:
        return None
    if url.value and (problems := _check_urls(url.value)):
        raise InvalidSettings(problems)
    timeout = section.get("timeout")
    return AppriseSettings(url, float(timeout) if isinstance(timeout, int | float) else 10.0)


def split_urls(secret: str) -> dict[str, int]:
    """Return each distinct URL with its line number. Blank lines and lines that begin with ``#`` are skipped."""
    urls: dict[str, int] = {}
    for number, line in enumerate(map(str.strip, secret.splitlines()), 1):
        if line and not line.startswith("#"):
            urls.setdefault(line, number)
    return urls


# Cached, because thousands of jobs can inherit one section.
@lru_cache(maxsize=64)
def _check_urls(secret: str) -> tuple[Problem, ...]:
    urls = split_urls(secret)
    problems = [] if urls else [Problem(("url", "value"), "the secret holds no URL", hint="write one URL per line")]
    for url, line in urls.items():
        try:
            open_service(url)
        except WrongUrl as error:
            problems.append(Problem(("url", "value"), f"line {line} of the secret {error}", hint=error.remedy))
    return tuple(problems)
