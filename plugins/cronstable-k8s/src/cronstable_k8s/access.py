"""Loads the apiserver's address and credentials, and reloads them when their files rotate."""

import os
import ssl
import tempfile
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.api import Host, PluginError, Reloading, Seconds, load_key_pair, load_system_cas, read_text_file
from cronstable_k8s import kubeconfig
from cronstable_k8s.kubeconfig import Material, Target
from cronstable_k8s.settings import KubernetesSettings

LANE: Final = "cronstable-k8s"
FILE_POLL_INTERVAL: Seconds = 20.0
"""Seconds between checks of the files, so that a rotation takes effect well before the old token expires."""

MAX_FILE_BYTES: Final = 64 << 20
"""Maximum size of a kubeconfig, which may hold the certificates of many clusters."""
READ_TIMEOUT: Seconds = 5.0
SERVICE_ACCOUNT: Final = "/var/run/secrets/kubernetes.io/serviceaccount"

type Watch = Callable[[Iterable[str]], set[str]]
"""The function that ``Reloading`` passes to its loader."""


class PodEnvironment(Struct, frozen=True):
    """A pod's environment variables and the directory of its service account."""

    environ: Mapping[str, str] = field(default_factory=lambda: os.environ)
    account: str = SERVICE_ACCOUNT


class _Credentials(Struct):
    target: Target
    context: ssl.SSLContext | None = None
    token: str | None = None
    previous_token: str | None = None


class Access:
    """The current address and credentials of the apiserver. Call ``load`` before reading any property."""

    def __init__(self, settings: KubernetesSettings, host: Host, pod: PodEnvironment | None = None) -> None:
        self._settings = settings
        self._host = host
        self._pod = pod if pod is not None else PodEnvironment()
        self._credentials = Reloading(host, settings.section, self._load_files, lane=LANE)
        self._manages_credentials = True

    @property
    def target(self) -> Target:
        """The apiserver's address and connection options."""
        return self._credentials.value.target

    @property
    def context(self) -> ssl.SSLContext | None:
        """The TLS context, or None for plain HTTP."""
        return self._credentials.value.context

    @property
    def token(self) -> str | None:
        """The bearer token, None when there is none."""
        return self._credentials.value.token

    async def load(self, *, credentials: bool = True) -> None:
        """Load the files for the first time. Raise ``PluginError`` with the file name and a remedy.

        Pass ``credentials=False`` if the official client manages them and only the namespace is needed.
        """
        self._manages_credentials = credentials
        await self._credentials.load()

    async def find_namespace(self) -> str:
        """Return the namespace from the settings, the kubeconfig or the service account, or raise ``PluginError``."""
        settings = self._settings
        if settings.namespace is not None:
            return settings.namespace
        target = self.target
        if settings.kubeconfig is not None and target.namespace is not None:
            return target.namespace
        path = os.path.join(self._pod.account, "namespace")
        try:
            text = await self._host.threads.run(lambda: _read_text(path), timeout=READ_TIMEOUT, lane=LANE)
        except TimeoutError, PluginError:
            text = ""
        if not text.strip():
            raise PluginError(
                "cluster.kubernetes.leaseNamespace: it is not set, and neither a pod's service account nor the context "
                "of a kubeconfig provides one"
            )
        return text.strip()

    async def poll_files(self) -> None:
        """Reload changed files periodically, until cancelled."""
        await self._credentials.poll(FILE_POLL_INTERVAL)

    async def refresh(self) -> None:
        """Reload changed files. If they fail to load, for example while half-written, keep the old credentials."""
        await self._credentials.refresh()

    async def switch_token(self) -> bool:
        """Replace a rejected token, and return True if there was another one.

        A newer token is preferred. The previous one is the fallback, because the file may hold a half-written token.
        """
        refused = self.token
        await self.refresh()
        current = self._credentials.value
        if current.token == refused and current.previous_token is not None:
            current.token, current.previous_token = current.previous_token, None
        return current.token != refused

    # -- in a thread

    def _load_files(self, watch: Watch) -> _Credentials:
        target = self._load_target()
        if not self._manages_credentials:
            return _Credentials(target)
        before = self._credentials.value if self._credentials.is_loaded else _Credentials(target)
        changed = watch(list_paths(self._settings, target))
        context = None
        if before.context is not None and changed <= {target.token.path}:
            # Only the token changed, so keep the context and its open connections.
            context = before.context
        elif target.server.startswith("https://"):
            context = build_context(target)
        token = None
        if target.token:
            token = target.token.data if target.token.path is None else read_token(target.token.path)
        return _Credentials(target, context, token, before.previous_token if token == before.token else before.token)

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
        context = ssl.create_default_context(cafile=ca.path, cadata=ca.data) if ca else load_system_cas()
    except (OSError, ValueError) as error:
        raise PluginError(f"the CA {ca.path or 'in the kubeconfig'} cannot be used: {_describe(error)}") from None
    # The strict mode rejects CAs that kubectl accepts, such as those without a key identifier.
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
        load_key_pair(context, *paths)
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


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return error.reason or "it is not a certificate or key"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) if type(error) is ValueError else "its content has the wrong format or encoding"
