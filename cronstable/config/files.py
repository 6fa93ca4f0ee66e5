"""Finds and reads the files of a configuration."""

import os
import os.path
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from msgspec import Struct, field

from cronstable.config.crontabs.reader import has_crontab_entry, looks_like_crontab
from cronstable.config.document import Map, YamlDocument, parse
from cronstable.config.model import Findings
from cronstable.config.problems import classify_read_error
from cronstable.model.finding import Finding, Severity
from cronstable.system.share_reads import check_in_time
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_leniently, read_without_timeout, split_lines

_YAML_SUFFIXES: Final = (".yml", ".yaml")
_FILE_PATTERNS: Final = ("*.yaml", "*.yml", "*.crontab", "*.cron", "crontab")
_SET_ASIDE: Final = re.compile(r"[_.#].*|.*(~|\.(bak|old|orig|off|disabled|sample|example|md|dpkg-\w+|rpm\w+))")
"""Matches the name of a file that is meant to be ignored."""
_MAX_SNIFFED_BYTES: Final = 256 * 1024


class Source(Struct):
    """One configuration file, either a YAML document or the text of a crontab.

    A reader can leave out what has errors: the top-level ``removed_keys``, or the ``skipped_jobs`` by their index.
    """

    path: str
    document: YamlDocument
    crontab: str | None = None
    removed_keys: frozenset[str] = frozenset()
    skipped_jobs: frozenset[int] = frozenset()

    @property
    def is_empty(self) -> bool:
        """True if the file holds nothing but white space and comments."""
        if self.crontab is None:
            return not self.document.root
        return all(line.lstrip()[:1] in ("", "#") for line in split_lines(self.crontab))


class Reader(Struct):
    """Reads each file once, identified by its real path. ``watched`` collects all paths read or looked for.

    ``stamps`` has the ``make_stamp`` of each regular file just before it was read.
    """

    findings: Findings
    watched: dict[str, None] = field(default_factory=dict)
    stamps: dict[str, tuple[int, ...]] = field(default_factory=dict)
    _sources: dict[str, Source] = field(default_factory=dict)
    _directory: str | None = None

    def list_files(self, path: str) -> Iterator[str]:
        """Yield ``path`` itself or, for a directory, its configuration files in name order."""
        self.watched[path] = None
        if not os.path.isdir(path):
            yield path
            return
        try:
            files = list_directory(path)
        except OSError as error:
            self._report_unreadable(path, error)
            return
        self._directory = path
        if not files:
            # This is valid, but it usually means an unmounted volume or a wrong path.
            message = "no configuration file is in this directory, so there are no jobs"
            self.findings.add(Finding(path, 0, 0, (), message, Severity.ADVISORY, _FILE_PATTERNS))
        yield from files

    def read(self, path: str) -> Source | None:
        """Read and parse a file, or return None if it is unreadable. Repeated calls return the same object."""
        key = os.path.realpath(path)
        if key in self._sources:
            return self._sources[key]
        self.watched[path] = None
        try:
            if os.path.isfile(path):  # A pipe changes as it is written, and cannot be read again.
                self.stamps[path] = make_stamp(os.stat(path))
            text = self.read_text(path)
        except OSError as error:
            self._report_unreadable(path, error)
            return None
        source = self._sources[key] = self.parse_text(path, text)
        for finding in source.document.findings:
            self.findings.add(finding)
        return source

    def read_text(self, path: str) -> str:
        """Return the content of a file, or raise ``OSError``."""
        return read_without_timeout(path, MAX_CONFIG_BYTES)

    def parse_text(self, path: str, text: str) -> Source:
        """Parse the content of a file as a crontab or as YAML."""
        if is_crontab(path) or (not path.endswith(_YAML_SUFFIXES) and looks_like_crontab(text)):
            return Source(path, YamlDocument(path), text)
        return Source(path, parse(path, text))

    def warn_of_ignored_crontabs(self) -> None:
        """Name each crontab in the directory that has not been read. Call this last, because a file may include one."""
        for path in _list_ignored(self._directory) if self._directory else ():
            if path not in self.watched and _is_crontab_by_content(path):
                message = "this file looks like a crontab, but it is ignored because of its name"
                name = os.path.basename(path)
                hint = f"rename it to {name}.crontab, or convert it with `cronstable import crontab` and remove it"
                self.findings.add(Finding(path, 0, 0, (), message, Severity.ADVISORY, hint=hint))

    def clear_cache(self) -> None:
        """Drop the parsed documents to free memory. ``watched`` is kept."""
        self._sources.clear()

    def _report_unreadable(self, path: str, error: OSError) -> None:
        message = f"cannot be read: {error.strerror}"
        self.findings.add(Finding(path, 0, 0, (), message, kind=classify_read_error(error)))


def make_stamp(info: os.stat_result) -> tuple[int, ...]:
    """Return the metadata that changes when a file is written or replaced."""
    return info.st_mtime_ns, info.st_size, info.st_ino, info.st_dev


def list_directory(path: str) -> list[str]:
    """Return the paths of a directory's configuration files in name order, or raise ``OSError``."""
    entries = (os.path.join(path, name) for name in sorted(os.listdir(path)) if _is_configuration(name))
    return [entry for entry in entries if not os.path.isdir(entry)]


def _list_ignored(directory: str) -> Iterator[str]:
    with suppress(OSError):
        for name in sorted(os.listdir(directory)):
            if not _is_configuration(name) and not _SET_ASIDE.fullmatch(name):
                yield os.path.join(directory, name)


def _is_crontab_by_content(path: str) -> bool:
    try:
        return check_in_time(os.path.isfile, path) and has_crontab_entry(read_leniently(path, _MAX_SNIFFED_BYTES))
    except OSError:
        return False


def _is_configuration(name: str) -> bool:
    return not name.startswith(("_", ".")) and (name.endswith(_YAML_SUFFIXES) or is_crontab(name))


def list_includes(root: Map) -> Iterator[tuple[int, str]]:
    """Yield the index and path of each ``include`` entry that is a string."""
    listed = root.get("include")
    for i, path in enumerate(listed if isinstance(listed, list) else ()):
        if isinstance(path, str):
            yield i, path


def is_crontab(path: str) -> bool:
    """Return True if the file's name marks it as a crontab."""
    name = os.path.basename(path)
    return name == "crontab" or name.endswith((".crontab", ".cron"))
