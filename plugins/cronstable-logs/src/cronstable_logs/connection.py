"""The fsspec file system of a URL. Only this module calls fsspec, and it imports it in a thread."""

import errno
import logging
import math
import posixpath
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import partial
from importlib import import_module
from typing import Any, Final

import anyio
from msgspec import Struct
lazy from fsspec.asyn import sync

from cronstable.api import Host, InvalidSettings, Seconds, describe_cas, export_system_cas
from cronstable_logs.failures import StoreFailure, describe, find_code
from cronstable_logs.settings import S3_SCHEMES, Remote

CONNECT_TIMEOUT: Final[Seconds] = 60.0
CLOSE_TIMEOUT: Final[Seconds] = 0.4
RECONNECT_INTERVAL: Final[Seconds] = 30.0
"""The least time between two new clients while the probes fail."""
_S3_CONFIG: Final = {
    "connect_timeout": 5,
    "read_timeout": 30,
    "retries": {"total_max_attempts": 1},
    # Many S3 servers refuse the checksums that botocore adds by default.
    "request_checksum_calculation": "when_required",
    "response_checksum_validation": "when_required",
}
_S3_TEXT: Final = {"ContentType": "text/plain; charset=utf-8"}
_S3_UPLOAD: Final = {"chunksize": 5 << 20, "max_concurrency": 1}
"""The default would hold 500 MiB of a file in memory."""
_TIME_KEYS: Final = ("LastModified", "mtime", "updated", "last_modified", "created")


class RemoteFile(Struct, frozen=True):
    """A file's path below the URL, its size and the time of its last change."""

    path: str
    size: int
    changed_at: float


class Connection:
    """The files below a URL. The synchronous methods block. All raise only ``OSError``, without secrets."""

    def __init__(self, host: Host, remote: Remote) -> None:
        self._host, self._remote = host, remote
        self._is_s3 = remote.url.partition("://")[0] in S3_SCHEMES
        self._secrets: Mapping[str, str] | None = None
        self._has_tried = threading.Event()
        self._error = "it is not connected yet"
        self._files: Any = None
        self._root = ""
        self._is_closed = False
        self._cas = ""
        self._next_reconnect = -math.inf
        self.has_failed_probe = False

    async def refresh(self) -> None:
        """Connect, or connect again if a secret has changed or a probe has failed.

        A client looks only once for its own credentials, such as ``~/.aws/credentials`` or the machine's role.
        """
        now = self._host.clock.now().boot
        if self.has_failed_probe and now >= self._next_reconnect:
            self._secrets, self._next_reconnect = None, now + RECONNECT_INTERVAL
        try:
            secrets = {name: await source.reveal(self._host) for name, source in self._remote.secrets.items()}
            if secrets != self._secrets:
                call = partial(self._connect, secrets)
                await self._host.threads.run(call, timeout=CONNECT_TIMEOUT, lane="logs-probe-url")
        except InvalidSettings as error:
            self._error = f"a credential is missing: {error}"
            raise StoreFailure(self._error) from None
        except OSError as error:
            self._error = describe(error)
            raise
        finally:
            self._has_tried.set()

    def _connect(self, secrets: Mapping[str, str]) -> None:
        options = {**self._remote.options, **secrets, "skip_instance_cache": True, "use_listings_cache": False}
        # At the level DEBUG, these libraries log each request with its credentials.
        for library in ("aiobotocore", "botocore", "fsspec", "s3fs"):
            logging.getLogger(library).setLevel(logging.WARNING)
        with _hide_errors(self._cas):
            import fsspec

            if self._is_s3:
                options["config_kwargs"] = _choose_s3_config() | options.get("config_kwargs", {})
                options["client_kwargs"] = self._add_cas(options)
            files, root = fsspec.url_to_fs(self._remote.url, **options)
            if self._is_s3:
                # Otherwise, the garbage collector would close the client, on whichever event loop it interrupts.
                files.asynchronous = True
                files.retries = 2
                files.connect()
        earlier, self._files, self._root, self._secrets = self._files, files, root.rstrip("/"), secrets
        self._disconnect(earlier)
        if self._is_closed:
            self._disconnect(files)

    def _add_cas(self, options: Mapping[str, Any]) -> dict[str, object]:
        """Return the arguments of the S3 client, with the host's CAs unless the user has chosen others."""
        arguments = dict(options.get("client_kwargs", {}))
        ca = arguments.get("verify")
        if ca is None:
            session = import_module("botocore.session").Session(profile=options.get("profile"))
            ca = session.get_config_variable("ca_bundle")  # AWS_CA_BUNDLE, or the profile's setting
        if ca in (None, True):
            arguments["verify"] = export_system_cas(with_certifi=True)
            self._cas = describe_cas(with_certifi=True)
        elif ca:
            self._cas = describe_cas(ca)
        return arguments

    async def close(self) -> None:
        """End the requests that are under way, and refuse new ones."""
        self._is_closed, self._error = True, "the store is closed"
        files, self._files = self._files, None
        self._has_tried.set()
        with anyio.CancelScope(shield=True), suppress(OSError):
            await self._host.threads.run(partial(self._disconnect, files), timeout=CLOSE_TIMEOUT, lane="logs-close")

    def _disconnect(self, files: Any) -> None:
        if files is not None and self._is_s3:
            with _hide_errors(self._cas):
                sync(files.loop, files.s3.close)

    @contextmanager
    def _use(self, path: str) -> Iterator[tuple[Any, str]]:
        """Yield the file system and the full form of ``path``."""
        self._has_tried.wait(CONNECT_TIMEOUT)
        if (files := self._files) is None or self._is_closed:
            raise StoreFailure(self._error)
        try:
            with _hide_errors(self._cas):
                yield files, f"{self._root}/{path}".rstrip("/")
        except StoreFailure:
            if not files.async_impl:  # A client with one socket, such as that of SFTP, does not reconnect.
                self._secrets = None
            raise

    def read(self, path: str, start: int, end: int) -> bytes:
        with self._use(path) as (files, full):
            return bytes(files.cat_file(full, start=start, end=end))

    def stat(self, path: str) -> RemoteFile | None:
        with suppress(FileNotFoundError), self._use(path) as (files, full):
            return _describe_file(path, files.info(full))
        return None

    def list_names(self, folder: str) -> list[str]:
        """Return the names of the files and folders in a folder."""
        with suppress(FileNotFoundError), self._use(folder) as (files, full):
            return [posixpath.basename(name.rstrip("/")) for name in files.ls(full, detail=False)]
        return []

    def list_files(self, folder: str) -> list[RemoteFile]:
        """Return the files at any depth below a folder."""
        with suppress(FileNotFoundError), self._use(folder) as (files, full):
            found, skipped = files.find(full, detail=True), len(self._root) + 1
            return [_describe_file(name[skipped:], info) for name, info in found.items()]
        return []

    def write(self, path: str, data: bytes) -> None:
        with self._replace(path) as (files, full):
            files.pipe_file(full, data, **(_S3_TEXT if self._is_s3 else {}))

    def upload(self, local_path: str, path: str) -> None:
        with self._replace(path) as (files, full):
            files.put_file(local_path, full, **({**_S3_TEXT, **_S3_UPLOAD} if self._is_s3 else {}))

    @contextmanager
    def _replace(self, path: str) -> Iterator[tuple[Any, str]]:
        """Yield the path to write to, so that readers see the whole file or none of it."""
        with self._use(path) as (files, full):
            if files.async_impl:  # An object store has no folders, and ``makedirs`` would create the bucket.
                yield files, full
                return
            files.makedirs(posixpath.dirname(full), exist_ok=True)
            yield files, (temporary := f"{full}.{self._host.ids.token()}.tmp")
            try:
                files.mv(temporary, full)
            except OSError:  # SFTP and FTP may refuse to replace a file.
                files.rm_file(full)
                files.mv(temporary, full)

    def copy(self, path: str, new_path: str) -> None:
        """Copy a file, if it exists and the file system can do that."""
        with suppress(FileNotFoundError), self._use(path) as (files, full), suppress(NotImplementedError):
            files.cp_file(full, f"{self._root}/{new_path}")

    def remove(self, path: str) -> None:
        with suppress(FileNotFoundError), self._use(path) as (files, full):
            files.rm_file(full)
            if not files.async_impl:
                with suppress(OSError):  # The folder has other files.
                    files.rmdir(posixpath.dirname(full))


def _choose_s3_config() -> dict[str, object]:
    """Return the options that the installed botocore knows. Before 1.36, it has neither checksums nor their options."""
    known = import_module("botocore.config").Config.OPTION_DEFAULTS
    return {name: value for name, value in _S3_CONFIG.items() if name in known}


@contextmanager
def _hide_errors(cas: str) -> Iterator[None]:
    """Replace a library's errors, whose text may quote credentials. ``cas`` describes the trusted CAs."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - each file system has its own errors
        if isinstance(error, FileNotFoundError) and find_code(error) != "NoSuchBucket":
            raise FileNotFoundError(errno.ENOENT, "no such file") from None
        if cas and "certificate verify failed" in str(error):
            raise StoreFailure(f"{describe(error)}; {cas}") from None
        raise StoreFailure(describe(error)) from None


def _describe_file(path: str, info: Mapping[str, Any]) -> RemoteFile:
    changed_at = next((info[key] for key in _TIME_KEYS if info.get(key)), 0.0)
    if isinstance(changed_at, str):
        changed_at = datetime.fromisoformat(changed_at)
    return RemoteFile(
        path, int(info["size"]), changed_at.timestamp() if isinstance(changed_at, datetime) else changed_at
    )
