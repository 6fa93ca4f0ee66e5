"""Replaces the daemon's folder in one step, and keeps the files that the role did not write."""

from __future__ import annotations

import base64
import contextlib
import ctypes
import hashlib
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from .service import CONFIG, MANIFEST, Account, Failure, call, find_files_group, require

BACKUPS = Path("/var/backups/cronstable")
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2
_SHORTEST_SECRET = 4
_IMPORT_KEY = re.compile(rb"""(?m)^(?:[ -]*|[^#\n]*[{,] *)["']?importedFrom["']? *:""")
_IMPORT_COMMENT = re.compile(rb"(?m)^# (?:As in cron, schedules use |return: sed )")
"""Matches what the import prints without ``--into``. That form has no key of its own."""


class File(NamedTuple):
    content: bytes
    mode: int = 0o640
    is_secret: bool = False


def decode(text: str) -> dict[str, File]:
    """Return the files that the lookup ``cronstable_folder`` has read."""
    return {
        name: File(base64.b64decode(each["content"]), 0o750 if each["is_program"] else 0o640, each["is_secret"])
        for name, each in json.loads(base64.b64decode(text)).items()
        if name != MANIFEST
    }


def is_imported(name: str, content: bytes) -> bool:
    """Return True for a file of jobs that ``cronstable import crontab`` has written."""
    return name.endswith((".yaml", ".yml")) and bool(_IMPORT_KEY.search(content) or _IMPORT_COMMENT.search(content))


def protect_imported(files: Mapping[str, File], user: int) -> dict[str, File]:
    """Return the files with a mode that hides the imported ones from the service's group. They have users' secrets."""
    protected = dict(files)
    for name, file in files.items():
        if not is_imported(name, file.content):
            continue
        if user == 0:
            protected[name] = file._replace(mode=0o600)
        elif _IMPORT_KEY.search(file.content):  # A printed import may be meant for the service's own user.
            raise Failure(
                f"only root may read the imported file {name}, and this node's service runs as another user; "
                "set User=root under [Service] in cronstable_unit_override"
            )
    return protected


def hide_secrets(text: str, files: Mapping[str, File], values: Iterable[str] = ()) -> list[str]:
    """Return a text's lines, without ``values``. A finding or a change in an encrypted file keeps only its position."""
    secrets = {name: file.content.decode(errors="replace") for name, file in files.items() if file.is_secret}
    for name in secrets:
        position = rf"{re.escape(str(CONFIG))}/(?:\S*\./)?{re.escape(name)}(?::\d+)+"
        text = re.sub(rf"(?m)^( *).*?({position}).*", r"\1\2  (not shown, because the file is encrypted)", text)
    lines = {line.strip() for content in (*secrets.values(), *values) for line in content.splitlines()}
    for line in sorted(lines, key=len, reverse=True):
        if len(line) >= _SHORTEST_SECRET:
            text = text.replace(line, "***")
    return [line for line in text.splitlines() if line.strip()]


def change_group(folder: Path, group: int) -> None:
    """Give the service's new group what its old group had."""
    if (old := find_files_group(folder)) not in (None, group):
        # The manifest is last, so that the next deployment completes an interrupted change.
        for path in sorted([folder, *folder.rglob("*")], key=lambda each: each.name == MANIFEST):
            if path.lstat().st_gid == old:
                os.lchown(path, -1, group)


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _exchange(first: Path, second: Path) -> None:
    """Give two folders each other's names. Where the file system needs several steps, ``second`` is briefly absent."""
    if ctypes.CDLL(None).renameat2(_AT_FDCWD, bytes(first), _AT_FDCWD, bytes(second), _RENAME_EXCHANGE):
        aside = second.rename(f"{first}.old")
        first.rename(second)
        aside.rename(first)


class Deployment:
    """The difference between a folder on the node and the user's files."""

    def __init__(self, folder: Path, wanted: Mapping[str, File], account: Account) -> None:
        if folder.is_symlink() or folder.is_mount():
            raise Failure(f"{folder} is a link or a mount; make it an ordinary folder")
        self._folder, self._wanted, self._group = folder, protect_imported(wanted, account.user), account.group
        self._known = self._read_manifest()
        self._hashes = {name: _hash(file.content) for name, file in wanted.items()}
        paths = (path for path in folder.rglob("*") if path.is_symlink() or not path.is_dir())
        present = {str(path.relative_to(folder)) for path in paths} - {MANIFEST}
        found = {name: self._hash_file(name) for name in present if name in wanted or name in self._known}
        self.foreign = sorted(present - found.keys())
        self.removed = sorted(found.keys() - wanted.keys())
        self.written = [name for name in wanted if found.get(name) != self._hashes[name] or not self._has_mode(name)]
        self.saved = sorted(
            name for name in found if found[name] not in (self._known.get(name), self._hashes.get(name))
        )
        """The files that are replaced or removed, although someone else wrote them."""
        self.has_changes = bool(self.written) or self._known != self._hashes

    def list_lost_imports(self) -> list[str]:
        """Return the imported files that go, or whose replacement is no edit of what the role has deployed."""
        emptied = [name for name in self.written if not is_imported(name, self._wanted[name].content)]
        paths = {name: self._folder / name for name in sorted({*self.removed, *self.saved, *emptied})}
        return [name for name, path in paths.items() if path.is_file() and is_imported(name, path.read_bytes())]

    def _read_manifest(self) -> dict[str, str]:
        try:
            return dict(json.loads((self._folder / MANIFEST).read_bytes()))
        except (FileNotFoundError, TypeError, ValueError):
            return {}

    def _hash_file(self, name: str) -> str:
        path = self._folder / name
        return _hash(path.read_bytes()) if path.is_file() and not path.is_symlink() else "not a file"

    def _has_mode(self, name: str) -> bool:
        info = (self._folder / name).stat()
        return (info.st_mode & 0o7777, info.st_uid, info.st_gid) == (self._wanted[name].mode, os.geteuid(), self._group)

    @contextlib.contextmanager
    def stage(self) -> Iterator[Path]:
        """Yield a copy of the folder with the changes, and remove it afterwards."""
        staged = self._folder.with_name(f".{self._folder.name}.staged")
        shutil.rmtree(staged, ignore_errors=True)
        self._make_folder(self._folder)
        try:
            require(call("cp", "--archive", "--link", "--no-target-directory", self._folder, staged))
            self._write(staged, MANIFEST, File(json.dumps(self._hashes, indent=1).encode(), 0o600))
            for name in self.removed:
                (staged / name).unlink()
                with contextlib.suppress(OSError):
                    os.removedirs((staged / name).parent)
            for name in self.written:
                self._write(staged, name, self._wanted[name])
            yield staged
        finally:
            shutil.rmtree(staged, ignore_errors=True)

    def _make_folder(self, path: Path) -> None:
        if not path.exists():
            path.mkdir(0o750)
            os.chown(path, -1, self._group)

    def _write(self, staged: Path, name: str, file: File) -> None:
        path = staged / name
        for parent in reversed(Path(name).parents):
            if str(parent) in self.foreign:
                raise Failure(f"{self._folder / parent} is a file or a link, and {name} needs a folder; move it away")
            self._make_folder(staged / parent)
        if path.is_dir() and not path.is_symlink():
            raise Failure(f"{self._folder / name} is a folder on this node, and a file in yours; move it away")
        # The old file is a hard link to the one in use.
        path.unlink(missing_ok=True)
        path.touch(0o600)
        path.write_bytes(file.content)
        os.chown(path, -1, self._group)
        path.chmod(file.mode)

    def apply(self, backups: Path) -> None:
        """Save the ``saved`` files in a new folder below ``backups``, and make the changes."""
        with self.stage() as staged:
            if self.saved:
                backups.mkdir(0o700, parents=True, exist_ok=True)
                backup = tempfile.mkdtemp(prefix=time.strftime("%Y-%m-%dT%H%M%S-"), dir=backups)
                require(call("cp", "--archive", "--parents", "--", *self.saved, backup, cwd=self._folder))
            require(call("sync", "--file-system", staged))
            _exchange(staged, self._folder)
