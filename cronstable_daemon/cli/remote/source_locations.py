"""Finds the file and line where a job's key is written."""

import os
from collections.abc import Iterator, Mapping

from cronstable.config.document import Map, Seq, YamlDocument, parse
from cronstable.config.files import list_includes
from cronstable.config.merge import Layer
from cronstable.model.finding import KeyPath
from cronstable.model.job import Job, Json
from cronstable.plugin.hints import SHARED_DEFAULTS
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_leniently


class KeyLocator:
    """Locates job keys. It parses each file on first use and caches it.

    ``section_files`` names the file of each top-level section, from which an admission rule can take a job's settings.
    """

    def __init__(self, section_files: Mapping[str, str]) -> None:
        self._section_files = section_files
        self._documents: dict[str, YamlDocument] = {}
        self._jobs: dict[str, dict[int, int]] = {}

    def locate(self, job: Job, path: tuple[str, ...]) -> tuple[str, int]:
        """Return the file and line of the key at ``path``, or else of its nearest parent or the job."""
        key = path[0]
        is_set_by_rule = key in job.options.rule_keys and key not in job.options.raw
        if is_set_by_rule and key in self._section_files:
            document = self._load_document(self._section_files[key])
            key_line, _, _ = document.locate(path)
            return document.file, key_line
        file, _, line = job.source.rpartition(":")
        place = file, int(line)
        deepest = 0
        for layer in self._list_layers(file, int(line)):
            key_line, _, steps = layer.document.locate((*layer.prefix, *_resolve_indexes(layer, path)))
            depth = steps - len(layer.prefix)  # how many parts of the path this layer has
            if depth > deepest:
                deepest = depth
                place = layer.document.file, key_line
        return place

    def _list_layers(self, file: str, line: int) -> Iterator[Layer]:
        """Yield the job's own mapping and then its defaults, highest priority first."""
        document = self._load_document(file)
        if file not in self._jobs:
            jobs = document.root.get("jobs") if document.root is not None else None
            count = len(jobs) if isinstance(jobs, Seq) else 0
            self._jobs[file] = {document.locate(("jobs", i))[0]: i for i in range(count)}
        number = self._jobs[file].get(line)
        if number is not None:
            yield Layer(document, ("jobs", number))
            yield from self._list_defaults(document, {file})
        if SHARED_DEFAULTS in self._section_files:
            yield Layer(self._load_document(self._section_files[SHARED_DEFAULTS]), (SHARED_DEFAULTS,))

    def _list_defaults(self, document: YamlDocument, seen: set[str]) -> Iterator[Layer]:
        if document.root is None:
            return
        yield Layer(document, ("defaults",))
        for _, path in reversed(list(list_includes(document.root))):
            included = os.path.join(os.path.dirname(document.file), path)
            if included not in seen:
                yield from self._list_defaults(self._load_document(included), seen | {included})

    def _load_document(self, file: str) -> YamlDocument:
        if file not in self._documents:
            try:
                self._documents[file] = parse(file, read_leniently(file, MAX_CONFIG_BYTES))
            except OSError:  # The file has just disappeared. Fall back to the job's own line.
                self._documents[file] = YamlDocument(file)
        return self._documents[file]


def _resolve_indexes(layer: Layer, path: tuple[str, ...]) -> KeyPath:
    """Replace the parts of ``path`` that select list items, such as variable names, with list indexes."""
    node: Json = layer.document.root
    for part in layer.prefix:
        if isinstance(node, Map) and isinstance(part, str):
            node = node.get(part)
        elif isinstance(node, list) and isinstance(part, int):
            node = node[part]
    found: list[str | int] = []
    for part in path:
        if isinstance(node, list):
            number = int(part) if part.isdecimal() else _find_item(node, part)
            found.append(number)
            node = node[number] if number < len(node) else None
        else:
            found.append(part)
            node = node.get(part) if isinstance(node, Map) else None
    return tuple(found)


def _find_item(items: list[Json], key: str) -> int:
    """Return the index of the item with this ``key``, or else the length of the list."""
    for index, item in enumerate(items):
        if isinstance(item, dict) and item.get("key") == key:
            return index
    return len(items)
