"""Parses the section ``logs``."""

import os
import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from importlib.util import find_spec
from typing import Any, Final

from msgspec import Struct
lazy from fsspec.registry import known_implementations, registry

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource, Section
from cronstable_logs.schema import S3_KEYS, URL_KEYS

DEFAULT_KEEP: Final[Seconds] = 30 * 86_400
DEFAULT_RUN_SIZE: Final = 512 << 20
DEFAULT_SPOOL_SIZE: Final = 1 << 30
MIN_SIZE: Final = 64 << 10
S3_SCHEMES: Final = ("s3", "s3a")
_URL_HINT: Final = "write a URL such as `s3://bucket/cron`"


class Remote(Struct, frozen=True):
    """The location that ``url`` names. ``options`` and ``secrets`` are the arguments of its file system."""

    url: str
    options: Mapping[str, Any]
    secrets: Mapping[str, SecretSource]
    spool: str | None
    max_spool_size: int


class Settings(Struct, frozen=True):
    """The parsed section. ``location`` is a folder's path or a ``Remote``. Sizes are bytes, and None is no limit.

    ``spares_newest``: ``keep`` is not written, so it does not apply to a job's newest log.
    """

    location: str | Remote
    keep: Seconds | None
    max_size: int | None
    max_run_size: int
    spares_newest: bool


def parse(section: Section) -> Settings:
    """Return the settings, or raise ``InvalidSettings`` with every mistake."""
    given: dict[str, Any] = {key: value for key, value in section.items() if value is not None}
    problems = [*_check_keys(given), *_check_folders(given), *_check_url(given), *_check_connection(given)]
    sizes = {key: _parse_size(key, given, problems) for key in ("maxSize", "maxRunSize", "maxSpoolSize")}
    total = sizes["maxSize"]
    per_run = sizes["maxRunSize"] or min(DEFAULT_RUN_SIZE, total // 2 if total else DEFAULT_RUN_SIZE)
    if total and per_run > total:
        problems.append(Problem(("maxRunSize",), "one run may not exceed maxSize", hint="raise maxSize"))
    if problems:
        raise InvalidSettings(problems)
    spool_size = sizes["maxSpoolSize"] or max(DEFAULT_SPOOL_SIZE, 2 * per_run)
    location = given.get("path") or _build_remote(given, spool_size)
    if "keep" in section:
        return Settings(location, given.get("keep"), total, per_run, spares_newest=False)
    return Settings(location, DEFAULT_KEEP, total, per_run, spares_newest=True)


def _parse_size(key: str, given: Mapping[str, Any], problems: list[Problem]) -> int | None:
    if key not in given:
        return None
    found = re.fullmatch(r"([0-9]{1,15}(?:\.[0-9]{1,9})?)\s?([kmgt])(i?b|i)?", str(given[key]).strip().lower())
    if found is None:
        problems.append(Problem((key,), "this is not a size", hint="write a size such as `500MiB` or `10GiB`"))
        return None
    size = int(float(found[1]) * (1000 if found[3] == "b" else 1024) ** ("kmgt".index(found[2]) + 1))
    if size < MIN_SIZE:
        problems.append(Problem((key,), "the size must be at least 64KiB"))
        return None
    return size


def _get_scheme(given: Mapping[str, Any]) -> str:
    return str(given.get("url", "")).partition("://")[0]


def _check_keys(given: Mapping[str, Any]) -> Iterator[Problem]:
    if "path" in given and "url" in given:
        yield Problem(("url",), "path and url exclude each other", hint="remove one of them")
    elif "path" not in given and "url" not in given:
        yield Problem((), "logs needs path or url", hint="add `path: /var/log/cronstable`")
    for key in given:
        if key in URL_KEYS and "url" not in given:
            yield Problem((key,), f"{key} needs url", hint="remove the key")
        elif key in S3_KEYS and _get_scheme(given) not in S3_SCHEMES:
            yield Problem((key,), f"{key} needs a url that begins with s3://", hint="remove the key")


def _check_connection(given: Mapping[str, Any]) -> Iterator[Problem]:
    for key, other in (("accessKeyId", "secretAccessKey"), ("secretAccessKey", "accessKeyId")):
        if SecretSource.of(given.get(key)) and not SecretSource.of(given.get(other)):
            yield Problem((key,), f"{key} needs {other}", hint="give both or neither")
    for key in ("client_kwargs", "config_kwargs"):
        if not isinstance(given.get("options", {}).get(key, {}), Mapping):
            yield Problem(("options", key), f"{key} must be a mapping")
    if "endpoint" in given and not re.fullmatch(r"https?://[^\s/@?#]+(/[^\s@?#]*)?", given["endpoint"]):
        hint = "write an address such as `https://s3.example.com:9000`, without credentials"
        yield Problem(("endpoint",), "this is not the address of an S3 server", hint=hint)


def _check_folders(given: Mapping[str, Any]) -> Iterator[Problem]:
    for key in ("path", "spool"):
        folder = given.get(key, "")
        if "://" in folder:
            yield Problem((key,), f"{key} must be a folder", hint="give a URL as `url`")
        elif folder.startswith("~"):
            hint = "write the whole path, or `${HOME}` for the daemon's home"
            yield Problem((key,), "`~` is not expanded", hint=hint)
        elif "\0" in folder or folder != folder.strip():
            yield Problem((key,), f"{key} must not have a NUL character, or a space at either end")


def _check_url(given: Mapping[str, Any]) -> Iterator[Problem]:
    """Check the URL without quoting it, because it may contain credentials."""
    if "url" not in given:
        return
    url, scheme = given["url"], _get_scheme(given)
    if re.search(r"://[^/]*:.*@|\?", url) or (scheme in S3_SCHEMES and re.search(r"://[^/]*@", url)):
        hint = "use accessKeyId and secretAccessKey, options or secretOptions"
        yield Problem(("url",), "url must not contain credentials or a query", hint=hint)
    elif not re.fullmatch(r"[a-z][a-z0-9]*://[^\s*\[#]+", url) or "::" in url:
        yield Problem(("url",), "this is not the URL of a location", hint=f"{_URL_HINT}, or give a folder as `path`")
    elif scheme in ("http", "https") or (scheme in S3_SCHEMES and not re.match(r"\w+://[\w.-]+(/|$)", url)):
        yield Problem(("url",), "url must name a bucket", hint=f"{_URL_HINT}, and give the server as `endpoint`")
    elif problem := _check_package(scheme):
        yield problem


def _check_package(scheme: str) -> Problem | None:
    """Return the problem of an unknown scheme. Raise that of a missing package, so that ``--offline`` can skip it."""
    package = "s3fs"
    if scheme not in S3_SCHEMES:
        if scheme in registry:
            return None
        if scheme not in known_implementations:
            return Problem(("url",), f"fsspec knows no {scheme}:// URLs", hint=_URL_HINT)
        needed_by_fsspec = {"sftp": "paramiko", "ssh": "paramiko", "smb": "smbprotocol"}
        package = needed_by_fsspec.get(scheme) or known_implementations[scheme]["class"].partition(".")[0]
    if find_spec(package) is not None:
        return None
    command = shlex.join([sys.executable, "-m", "pip", "install", package])
    problem = Problem(("url",), f"{scheme}:// URLs need the package {package}", hint=f"install it with: {command}")
    raise InvalidSettings([problem]) from ModuleNotFoundError(name=package)


def _build_remote(given: Mapping[str, Any], max_spool_size: int) -> Remote:
    options = dict(given.get("options", {}))
    if "endpoint" in given:
        options["endpoint_url"] = given["endpoint"]
    for key, argument in (("region", "region_name"), ("ca", "verify")):
        if key in given:
            options["client_kwargs"] = {**options.get("client_kwargs", {}), argument: given[key]}
    sources = {"key": given.get("accessKeyId"), "secret": given.get("secretAccessKey")} | given.get("secretOptions", {})
    secrets = {name: secret for name, source in sources.items() if (secret := SecretSource.of(source))}
    spool = given.get("spool") and os.path.normpath(given["spool"])
    return Remote(given["url"], options, secrets, spool, max_spool_size)
