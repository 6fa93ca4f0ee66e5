"""Reboot marks: one immutable file per job set and job records that an ``@reboot`` job has run."""

import json
import os.path
from typing import Final

from msgspec import Struct, ValidationError, convert

from cronstable.api import FileSystem, Grant
from cronstable_fs import disk
from cronstable_fs.layout import Layout, decode_name, encode_name
from cronstable_fs.locked_file import Section
from cronstable_fs.record import MAX_BYTES

MAX_MARKS: Final = 512
"""Number of marks kept across all job sets."""


class _Mark(Struct, frozen=True):
    job: str | None = None
    nonce: object = None


class RebootMarkFiles:
    """The reboot marks of one deployment. Methods block and raise ``OSError``."""

    def __init__(self, fs: FileSystem, layout: Layout) -> None:
        self._fs = fs
        self._layout = layout

    def list_jobs(self, job_set_id: str) -> frozenset[str]:
        """Return the marked jobs of a job set."""
        directory = self._layout.locate_marks(job_set_id)
        names: set[str] = set()
        for entry in self._list(directory):
            name = decode_name(entry)
            if name is None:
                name = _decode(disk.read_file(self._fs, os.path.join(directory, entry), MAX_BYTES)).job
            if name is not None:
                names.add(name)
        return frozenset(names)

    def create(self, section: Section, grant: Grant, job_set_id: str, job: str, nonce: str) -> bool:
        """Create the mark unless it exists. Return True if the stored mark has ``nonce``."""
        directory = self._layout.locate_marks(job_set_id)
        self._fs.makedirs(directory, 0o700)
        document = {
            "jobSetId": job_set_id,
            "job": job,
            "holder": str(grant.holder),
            "fence": grant.fence,
            "nonce": nonce,
        }
        path = os.path.join(directory, encode_name(job))
        found = section.create(directory, path, json.dumps(document).encode() + b"\n")
        return _decode(found).nonce == nonce

    def prune(self, job_set_id: str) -> None:
        """Remove the oldest marks beyond ``MAX_MARKS``, but none of ``job_set_id``."""
        current = self._layout.locate_marks(job_set_id)
        directories = [os.path.join(self._layout.reboot, name) for name in self._list(self._layout.reboot)]
        marks = [os.path.join(directory, name) for directory in directories for name in self._list(directory)]
        others = sorted((self._fs.mtime(path), path) for path in marks if os.path.dirname(path) != current)
        for _, path in others[: max(0, len(marks) - MAX_MARKS)]:
            disk.unlink_quietly(self._fs, path)

    def _list(self, directory: str) -> list[str]:
        try:
            return self._fs.listdir(directory)
        except FileNotFoundError, NotADirectoryError:
            return []


def _decode(data: bytes | None) -> _Mark:
    try:
        return convert(json.loads(data or b"{}"), _Mark)
    except ValueError, ValidationError, RecursionError:
        return _Mark()
