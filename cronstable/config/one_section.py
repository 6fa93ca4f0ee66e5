"""Finds one section of a configuration, for programs that use the store or the API without being a daemon."""

import os.path
from collections.abc import Iterator, Mapping
from contextlib import suppress

from msgspec import field

from cronstable.config.document import Map, YamlDocument
from cronstable.config.files import Reader, Source, list_includes
from cronstable.config.interpolate import Interpolator
from cronstable.config.limits import MAX_INCLUDE_DEPTH
from cronstable.config.model import Findings, LoadAborted
from cronstable.model.finding import Severity
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_leniently


class SectionReader(Reader, kw_only=True):
    """Presents only the files that have the section ``name``, and only that section of them.

    Such a program may lack the users, variables and secret files of the jobs. Other files that it cannot read or parse
    are reported only if no file has the section. ``environ`` supplies the variables in the paths of includes.
    """

    name: str
    environ: Mapping[str, str] = field(default_factory=dict)
    _sections: dict[str, Source] = field(default_factory=dict)

    def list_files(self, path: str) -> Iterator[str]:
        """Yield each file that has the section ``name``. Files that ``include`` names are searched too."""
        everything, visited = Reader(Findings()), set[str]()
        with suppress(LoadAborted):
            for entry in everything.list_files(path):
                self._search(everything, entry, visited, 0)
        for finding in everything.findings.sorted():
            if finding.severity is Severity.ERROR and (not self._sections or finding.file in self._sections):
                self.findings.add(finding)
        yield from self._sections

    def read(self, path: str) -> Source | None:
        """Return a file of ``list_files``, reduced to that section."""
        return self._sections[path]

    def _search(self, reader: Reader, path: str, visited: set[str], depth: int) -> None:
        if "\0" in path or depth > MAX_INCLUDE_DEPTH or os.path.realpath(path) in visited:
            return
        visited.add(os.path.realpath(path))
        source = reader.read(path) if _may_lead_to(self.name, path) else None
        if source is None or (root := source.document.root) is None:
            return
        directory = os.path.dirname(path)
        for _, included in list_includes(root):
            target = os.path.join(directory, Interpolator(self.environ, directory).expand(included, ()))
            self._search(reader, target, visited, depth + 1)
        if self.name in root:
            section = Map({self.name: root[self.name]})
            section.at = root.at + list(root).index(self.name)
            self._sections[path] = Source(path, YamlDocument(path, section, source.document.positions))


def _may_lead_to(section: str, path: str) -> bool:
    """Return False for a regular file that need not be parsed. Parsing 10,000 jobs takes half a second."""
    with suppress(OSError):
        # A pipe can be read only once.
        if os.path.isfile(path):
            text = read_leniently(path, MAX_CONFIG_BYTES)
            return section in text or "include" in text
    return True
