"""Loads the apiserver's address and credentials, and reloads them when their files rotate."""

from __future__ import annotations

import os
import ssl
import tempfile
from collections.abc import Mapping
from typing import Final, TypeAlias

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.api import Host, PluginError, Seconds, read_text_file
from cronstable_k8s import kubeconfig
from cronstable_k8s.kubeconfig import Material, Target
from cronstable_k8s.settings import KubernetesSettings

LANE: Final = "cronstable-k8s"
FILE_POLL_INTERVAL: Seconds = 20.0
"""Seconds between checks of the files, so that a rotation takes effect well before the old token expires."""

MAX_FILE_BYTES: Final = 64 << 20
"""Maximum size of a kubeconfig, which may hold the certificates of many clusters."""
READ_TIMEOUT: Seconds = 5.0
DISK_TIMEOUT_MESSAGE: Final = f"no answer from the disk within {READ_TIMEOUT:g} s"
SERVICE_ACCOUNT: Final = "/var/run/secrets/kubernetes.io/serviceaccount"

Signature: TypeAlias = "tuple[tuple[str, int, int, int], ...]"
"""Path, modification time in ns, size and inode of each file: a swapped symlink changes one of them."""


class PodEnvironment(Struct, frozen=True):
    """A pod's environment variables and the directory of its service account."""

    environ: Mapping[str, str] = field(default_factory=lambda: os.environ)
    account: str = SERVICE_ACCOUNT


class _Credentials(Struct, frozen=True):
    target: Target
    signature: Signature
    context: ssl.SSLContext | None
    token: str | None


class Access:
    """The current address and credentials of the apiserver. Call ``load`` before reading any property."""

    def __init__(self, settings: KubernetesSettings, host: Host, pod: PodEnvironment | None = None) -> None:
        self._settings = settings
        self._host = host
        self._pod = pod if pod is not None else PodEnvironment()
        self._current: _Credentials | None = None
        self._previous_token: str | None = None
        self._last_error = ""
        self._manages_credentials = True

    @property
    def target(self) -> Target:
        """The apiserver's address and connection options."""
        return self._loaded.target

    @property
    def context(self) -> ssl.SSLContext | None:
        """The TLS context, or None for plain HTTP."""
        return self._loaded.context

    @property
    def token(self) -> str | None:
        """The bearer token, None when there is none."""
        return self._loaded.token

    @property
    def _loaded(self) -> _Credentials:
        if self._current is None:
            raise PluginError("cluster.kubernetes: the credentials were not loaded")
        return self._current

    async def load(self, *, credentials: bool = True) -> None:
        """Load the files for the first time. Raise ``PluginError`` with the file name and a remedy.

        Pass ``credentials=False`` if the official client manages them and only the namespace is needed.
        """
        self._manages_credentials = credentials
        try:
            self._current = await self._read(None)
        except TimeoutError:
            raise PluginError(f"{self._settings.section}: {DISK_TIMEOUT_MESSAGE}") from None

    async def find_namespace(self) -> str:
        """Return the namespace from the settings, the kubeconfig or the service account, or raise ``PluginError``."""
        settings = self._settings
        if settings.namespace is not None:
            return settings.namespace
        target = self._loaded.target
        if settings.kubeconfig is not None and target.namespace is not None:
            return target.namespace
        path = os.path.join(self._pod.account, "namespace")
        try:
            text = await self._host.threads.run(lambda: _read_text(path), timeout=READ_TIMEOUT, lane=LANE)
        except (TimeoutError, PluginError):
            text = ""
        if not text.strip():
            raise PluginError(
                "cluster.kubernetes.leaseNamespace: it is not set, and neither a pod's service account nor the context "
                "of a kubeconfig provides one"
            )
        return text.strip()

    async def poll_files(self) -> None:
        """Reload changed files periodically, until cancelled."""
        while self._manages_credentials:
            await self._host.clock.sleep(FILE_POLL_INTERVAL)
            await self.refresh()

    async def refresh(self) -> None:
        """Reload changed files. If they fail to load, for example while half-written, keep the old credentials."""
        before, settings = self._loaded, self._settings
        try:
            signature = await self._host.threads.run(
                lambda: stat_files(list_paths(self._settings, before.target)), timeout=READ_TIMEOUT, lane=LANE
            )
            if signature == before.signature:
                return
            self._current = await self._read(before)
        except (TimeoutError, PluginError) as error:
            message = str(error) if isinstance(error, PluginError) else DISK_TIMEOUT_MESSAGE
            if message != self._last_error:
                self._host.log.warning(
                    "%s: %s; the credentials loaded before stay in use", settings.log_prefix, message
                )
            self._last_error = message
            return
        self._last_error = ""
        if before.token != self._current.token:
            self._previous_token = before.token
        self._host.log.info("%s: the credentials of %s were loaded again", settings.log_prefix, settings.section)

    async def switch_token(self) -> bool:
        """Replace a rejected token, and return True if there was another one.

        A newer token is preferred. The previous one is the fallback, because the file may hold a half-written token.
        """
        refused = self.token
        await self.refresh()
        if self.token == refused and self._previous_token is not None and self._current is not None:
            self._current = replace(self._current, token=self._previous_token)
            self._previous_token = None
        return self.token != refused

    # -- in a thread

    async def _read(self, before: _Credentials | None) -> _Credentials:
        return await self._host.threads.run(lambda: self._load_files(before), timeout=READ_TIMEOUT, lane=LANE)

    def _load_files(self, before: _Credentials | None) -> _Credentials:
        target = self._load_target()
        if not self._manages_credentials:
            return _Credentials(target, (), None, None)
        # Take the signature first, so that the next check notices a change during the load.
        signature = stat_files(list_paths(self._settings, target))
        context = None
        if before is not None and _omit_token(target.token, before.signature) == _omit_token(target.token, signature):
            # Only the token changed, so keep the context and its open connections.
            context = before.context
        elif target.server.startswith("https://"):
            context = build_context(target)
        token = None
        if target.token:
            token = target.token.data if target.token.path is None else read_token(target.token.path)
        return _Credentials(target, signature, context, token)

    def _load_target(self) -> Target:
        settings = self._settings
        if settings.kubeconfig is not None:
            target = read_kubeconfig(settings.kubeconfig)
        else:
            account = self._pod.account
            target = Target(
                server=settings.api_server or self._find_pod_server(),
                ca=Material(path=os.path.join(account, "ca.crt")),
                token=Material(path=os.path.join(account, "token")),
            )
        return replace(target, server=settings.api_server or target.server)

    def _find_pod_server(self) -> str:
        environ = self._pod.environ
        name, port = environ.get("KUBERNETES_SERVICE_HOST"), environ.get("KUBERNETES_SERVICE_PORT", "443")
        if not name:
            raise PluginError(
                f"{self._settings.section}: this is not a pod (KUBERNETES_SERVICE_HOST is not set): run it in one, or "
                "name a kubeconfig"
            )
        return f"https://[{name}]:{port}" if ":" in name else f"https://{name}:{port}"


def list_paths(settings: KubernetesSettings, target: Target) -> list[str]:
    """Return the files that may rotate."""
    found = [material.path for material in (target.ca, target.cert, target.key, target.token)]
    return [path for path in (settings.kubeconfig, *found) if path is not None]


def read_kubeconfig(path: str) -> Target:
    """Read a kubeconfig's current context. Raises ``PluginError``."""
    return kubeconfig.parse(_read_text(path), path)


def build_context(target: Target) -> ssl.SSLContext:
    """Load the target's certificates into a TLS context. Raises ``PluginError``."""
    ca = target.ca
    try:
        context = ssl.create_default_context(cafile=ca.path, cadata=ca.data)
    except (OSError, ValueError) as error:
        raise PluginError(f"the CA {ca.path or 'in the kubeconfig'} cannot be used: {_describe(error)}") from None
    # Python 3.13's strict mode rejects CAs that kubectl accepts, such as those without a key identifier.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if target.insecure:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if target.cert:
        _load_pair(context, target.cert, target.key)
    return context


def _load_pair(context: ssl.SSLContext, cert: Material, key: Material) -> None:
    """Load a client certificate and key. ``ssl`` reads only files, so inline data goes through temporary ones."""
    temporary: list[str] = []
    try:
        paths = [material.path or _write_temporary(material.data or "", temporary) for material in (cert, key)]
        context.load_cert_chain(*paths)
    except (OSError, ValueError) as error:
        both = " with ".join(material.path or "the kubeconfig's" for material in (cert, key))
        raise PluginError(f"the client certificate {both} cannot be used: {_describe(error)}") from None
    finally:
        for path in temporary:
            os.unlink(path)


def _write_temporary(text: str, temporary: list[str]) -> str:
    descriptor, path = tempfile.mkstemp(prefix="cronstable-")
    temporary.append(path)
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(text)
    return path


def read_token(path: str) -> str:
    """Read a bearer token. Raises ``PluginError``."""
    token = _read_text(path).strip()
    if not token or not token.isascii() or not token.isprintable() or " " in token:
        raise PluginError(f"{path} holds no token")
    return token


def _read_text(path: str) -> str:
    try:
        return read_text_file(path, limit=MAX_FILE_BYTES)
    except OSError as error:
        raise PluginError(f"{path} cannot be read: {_describe(error)}") from None


def stat_files(paths: list[str]) -> Signature:
    """Return a signature that changes when any of the files changes. Raises ``PluginError``."""
    found = []
    for path in paths:
        try:
            status = os.stat(path)
        except (OSError, ValueError) as error:
            raise PluginError(f"{path} cannot be read: {_describe(error)}") from None
        found.append((path, status.st_mtime_ns, status.st_size, status.st_ino))
    return tuple(found)


def _omit_token(token: Material, signature: Signature) -> Signature:
    return tuple(entry for entry in signature if entry[0] != token.path)


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return error.reason or "it is not a certificate or key"
    return (
        error.strerror
        if isinstance(error, OSError) and error.strerror
        else "its content has the wrong format or encoding"
    )
