"""Parses the text of a kubeconfig into an apiserver address and credentials. It does no I/O."""

import base64
import os.path
from collections.abc import Mapping
from urllib.parse import quote, urlsplit

import yaml
from msgspec import Struct, ValidationError, convert

from cronstable.api import PluginError

UNSUPPORTED_USER = ("username", "password", "as", "as-uid", "as-groups", "as-user-extra")
UNSUPPORTED_CLUSTER = ("proxy-url", "tls-server-name")


class Material(Struct, frozen=True):
    """A certificate, key or token, given inline (``data``) or as a file that may rotate (``path``)."""

    data: str | None = None
    path: str | None = None

    def __bool__(self) -> bool:
        return self.data is not None or self.path is not None


class Target(Struct, frozen=True):
    """An apiserver and its credentials. The repr hides all secrets.

    ``needs_library`` names a kubeconfig key in use that only the official client supports.
    ``impersonation`` holds the headers for ``as`` and its related keys. ``proxy`` is the ``proxy-url``.
    ``program`` is the command of ``exec``, without its arguments.
    """

    server: str
    ca: Material = Material()
    cert: Material = Material()
    key: Material = Material()
    token: Material = Material()
    insecure: bool = False
    namespace: str | None = None
    needs_library: str | None = None
    impersonation: tuple[tuple[str, str], ...] = ()
    proxy: str | None = None
    program: str | None = None

    def __repr__(self) -> str:
        return f"Target({redact(self.server)})"


class _Impersonation(Struct, rename={"name": "as", "uid": "as-uid", "groups": "as-groups", "extra": "as-user-extra"}):
    name: str | None = None
    uid: str | None = None
    groups: list[str] | None = None
    extra: dict[str, list[str]] | None = None


def redact(url: str) -> str:
    """Replace the user and password in ``url`` with asterisks."""
    userinfo, at, rest = url.rpartition("@")
    if not at:
        return url
    scheme, slashes, _ = userinfo.partition("//")
    return f"{scheme}//***@{rest}" if slashes else f"***@{rest}"


def parse(text: str, path: str) -> Target:
    """Return the kubeconfig's current context. Errors are ``PluginError``, name ``path`` and quote no secret."""
    try:
        document = yaml.safe_load(text)
    except yaml.YAMLError as error:
        line = getattr(getattr(error, "problem_mark", None), "line", None)
        raise PluginError(f"{path}: not YAML" + ("" if line is None else f", line {line + 1}")) from None
    except RecursionError:
        raise PluginError(f"{path}: not a kubeconfig: it is nested too deeply") from None
    except ValueError:
        # PyYAML raises ValueError for a scalar that looks like a date or a number but is invalid.
        raise PluginError(f"{path}: not a kubeconfig: it has an invalid date or number") from None
    if not isinstance(document, Mapping):
        raise PluginError(f"{path}: not a kubeconfig: it is not a mapping")
    current = _get_text(document, "current-context")
    if current is None:
        raise PluginError(f"{path}: current-context is not set; `kubectl config use-context NAME` sets it")
    context = _find_entry(document, "contexts", "context", current, path)
    cluster = _find_entry(document, "clusters", "cluster", _get_text(context, "cluster") or "", path)
    user_name = _get_text(context, "user")
    user = _find_entry(document, "users", "user", user_name, path) if user_name is not None else {}
    return _build_target(cluster, user, _get_text(context, "namespace"), path)


def _build_target(
    cluster: Mapping[str, object], user: Mapping[str, object], namespace: str | None, path: str
) -> Target:
    server = _get_text(cluster, "server")
    reason = "it is missing" if server is None else check_url(server, ("https", "http"))
    if server is None or reason is not None:
        raise PluginError(f"{path}: server {redact(server or '')!r} is not usable: {reason}")
    token_file = _resolve_path(path, _get_text(user, "tokenFile"))
    target = Target(
        server=server.rstrip("/"),
        ca=_parse_material(cluster, "certificate-authority", path),
        cert=_parse_material(user, "client-certificate", path),
        key=_parse_material(user, "client-key", path),
        token=Material(path=token_file) if token_file else Material(_get_text(user, "token")),
        insecure=cluster.get("insecure-skip-tls-verify") is True,
        namespace=namespace,
        needs_library=_find_unsupported(cluster, user),
        impersonation=_parse_impersonation(user, path),
        proxy=_parse_proxy(cluster, path),
        program=_find_program(user),
    )
    if bool(target.cert) != bool(target.key):
        raise PluginError(f"{path}: client-certificate and client-key go together: one of them is missing")
    if server.startswith("http://") and (target.token or target.cert):
        raise PluginError(f"{path}: {server} is not https://, and the credentials would cross the network in the clear")
    return target


def _find_program(user: Mapping[str, object]) -> str | None:
    section = user.get("exec")
    return _get_text(section, "command") if isinstance(section, Mapping) else None


def _parse_impersonation(user: Mapping[str, object], path: str) -> tuple[tuple[str, str], ...]:
    try:
        wanted = convert(user, _Impersonation)
    except (ValidationError, UnicodeError) as error:
        raise PluginError(f"{path}: users[].user: {error}") from None
    headers = [("Impersonate-Uid", wanted.uid)] if wanted.uid else []
    headers += [("Impersonate-Group", group) for group in wanted.groups or ()]
    for key, values in (wanted.extra or {}).items():
        headers += [(f"Impersonate-Extra-{quote(key, safe='', errors='replace')}", value) for value in values]
    if wanted.name:
        headers.append(("Impersonate-User", wanted.name))
    elif headers:
        raise PluginError(f"{path}: as-uid, as-groups and as-user-extra need a user name in `as`")
    if not all(value.isprintable() for _, value in headers):
        raise PluginError(f"{path}: a name to impersonate contains a control character")
    return tuple(headers)


def _parse_proxy(cluster: Mapping[str, object], path: str) -> str | None:
    url = _get_text(cluster, "proxy-url")
    if url is not None and (reason := check_url(strip_login(url), ("http", "https", "socks5", "socks5h"))):
        raise PluginError(f"{path}: proxy-url {redact(url)!r} is not usable: {reason}")
    return url


def strip_login(url: str) -> str:
    """Remove the user and password from ``url``."""
    return redact(url).replace("***@", "", 1)


def _find_unsupported(cluster: Mapping[str, object], user: Mapping[str, object]) -> str | None:
    """Return the first key in use that needs the official client, such as ``exec``."""
    for key in ("exec", "auth-provider"):
        if user.get(key) and not (_get_text(user, "token") or _get_text(user, "tokenFile")):
            return f"users[].user.{key}"
    for key in UNSUPPORTED_USER:
        if user.get(key):
            return f"users[].user.{key}"
    return next((f"clusters[].cluster.{key}" for key in UNSUPPORTED_CLUSTER if cluster.get(key)), None)


def check_url(url: str, schemes: tuple[str, ...]) -> str | None:
    """Return an error message unless ``url`` is a valid apiserver address."""
    # Check this first, so that no other message can quote a password.
    if "@" in url:
        return "user and password do not belong in the URL"
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return "its port is not a number from 1 to 65535"
    if parts.scheme not in schemes:
        return "it must begin with " + " or ".join(f"{scheme}://" for scheme in schemes)
    if not parts.hostname or any(c.isspace() for c in url):
        return "it names no host"
    if port == 0:
        return "its port is not a number from 1 to 65535"
    if parts.query or parts.fragment:
        return "nothing may follow its path"
    return None


def _find_entry(document: Mapping[str, object], group: str, key: str, name: str, path: str) -> Mapping[str, object]:
    entries = document.get(group)
    for entry in entries if isinstance(entries, list) else ():
        if isinstance(entry, Mapping) and entry.get("name") == name:
            found = entry.get(key)
            return found if isinstance(found, Mapping) else {}
    raise PluginError(f"{path}: {group} has no entry named {name!r}")


def _parse_material(section: Mapping[str, object], key: str, path: str) -> Material:
    data = _get_text(section, f"{key}-data")
    if data is None:
        return Material(path=_resolve_path(path, _get_text(section, key)))
    try:
        return Material(base64.b64decode(data, validate=True).decode("ascii"))
    except ValueError:
        raise PluginError(f"{path}: {key}-data is not PEM in base64") from None


def _resolve_path(path: str, other: str | None) -> str | None:
    """Resolve ``other`` relative to the kubeconfig at ``path``."""
    return None if other is None else os.path.join(os.path.dirname(os.path.abspath(path)), other)


def _get_text(section: Mapping[str, object], key: str) -> str | None:
    value = section.get(key)
    return value if isinstance(value, str) and value else None
