"""The names of folders and files.

A job has a folder. A run has a stem there, which sorts by time and holds the run's id. ``STEM.log`` is its log. The
folder ``STEM.parts`` holds parts of a log that has not ended. ``STEM.earlier`` is a log that another daemon replaced.
"""

import hashlib
import re
from datetime import UTC, datetime
from typing import Final
from urllib.parse import quote, unquote

from msgspec import Struct

from cronstable.api import EpochSeconds

LOG: Final = ".log"
PARTS: Final = ".parts"
EARLIER: Final = ".earlier"
MAX_ID_LENGTH: Final = 200
_TIME_LENGTH: Final = len("2026-01-31T235959Z-")
_PLAIN_FOLDER: Final = re.compile(r"[a-z0-9](?:[a-z0-9._-]{0,98}[a-z0-9_-])?")
_HASHED_FOLDER: Final = re.compile(r"[A-Za-z0-9_-]{1,60}~[0-9a-f]{16}")
_FILE: Final = re.compile(r"(\d{4}-\d\d-\d\dT\d{6}Z-[A-Za-z0-9_%~-]+)(\.log|\.parts|\.earlier)")


class LogName(Struct, frozen=True):
    """The job's folder and the stem of a log."""

    folder: str
    stem: str

    @classmethod
    def of(cls, job: str, run_id: str, started_at: EpochSeconds) -> LogName:
        return cls(encode_job(job), f"{datetime.fromtimestamp(started_at, UTC):%Y-%m-%dT%H%M%SZ}-{encode_id(run_id)}")

    @property
    def day(self) -> str:
        return self.stem[:10]

    @property
    def encoded_id(self) -> str:
        return self.stem[_TIME_LENGTH:]

    @property
    def run_id(self) -> str:
        return unquote(self.encoded_id)

    @property
    def started_at(self) -> EpochSeconds:
        return int(datetime.fromisoformat(self.stem[: _TIME_LENGTH - 1]).timestamp())


def encode_job(job: str) -> str:
    """Return a job's folder. It is the job's name if that is safe on every file system, and ends in a hash if not."""
    if _PLAIN_FOLDER.fullmatch(job):
        return job
    readable = re.sub(r"[^A-Za-z0-9_]+", "-", job).strip("-")[:60] or "job"
    return f"{readable}~{hashlib.sha256(job.encode(errors='surrogatepass')).hexdigest()[:16]}"


def encode_id(run_id: str) -> str:
    """Return a run's id as a part of a file name."""
    return quote(run_id, safe="", errors="replace").replace(".", "%2E")


def is_job_folder(name: str) -> bool:
    return bool(_PLAIN_FOLDER.fullmatch(name) or _HASHED_FOLDER.fullmatch(name))


def split_file_name(name: str) -> tuple[str, str]:
    """Return the stem and the suffix of a file in a job's folder. Both are empty if the file is not ours."""
    found = _FILE.fullmatch(name)
    return (found[1], found[2]) if found else ("", "")
