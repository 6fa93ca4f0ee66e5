"""Parses a YAML file into values and their positions, using the events of PyYAML's parser.

PyYAML's node tree takes 200 MiB for 10,000 jobs. Its plain loader has no positions and accepts duplicate keys. Here,
positions are packed into one integer array per file, and duplicate keys and custom tags are errors. Scalars stay text,
because the schema decides what ``on``, ``08:30``, ``010`` or ``1e3`` mean.
"""

import re
from array import array
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, Final

import yaml
from msgspec import Struct, field
from yaml.reader import ReaderError

from cronstable.config.limits import ALIAS_VALUE_LENGTH, MAX_ALIAS_VALUES, MAX_DEPTH, MAX_FINDINGS, MIN_ALIAS_VALUES
from cronstable.config.pasted import SPACES, check_command, check_value, may_be_pasted, name_character
from cronstable.config.yaml_hints import suggest_fix
from cronstable.model.finding import Finding, KeyPath, Severity
from cronstable.model.job import Json
from cronstable.system.text_files import find_bad_byte

_LINE_END: Final = "\r\n|[\r\n\x85\u2028\u2029]"
_LAYOUT: Final = rf"(?<![^\r\n])[- {SPACES}]*(?:\w+:[ {SPACES}]*)?"
"""The indentation of a line, with its list marker, its key and the space after it."""

IGNORED_PREFIX: Final = "x-"
"""A top-level key that begins so is left out of the document. It can hold anchors."""

_TAG: Final = "tag:yaml.org,2002:"
_COLUMN_BITS: Final = 20
_MAX_COLUMN: Final = (1 << _COLUMN_BITS) - 1


class Map(dict[str, Json]):
    """A YAML mapping. ``at`` is the index of its first entry in ``YamlDocument.positions``.

    Never remove or reorder entries, because the n-th key has the n-th position.
    """

    __slots__ = ("at",)
    at: int


class Null(Map):
    """A written ``null`` where only a mapping is allowed. A key whose lines are commented out is a plain ``Map``."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "null"  # Caches are keyed by this text.


class Seq(list[Json]):
    """A YAML sequence. ``at`` is the index of its first item in ``YamlDocument.positions``."""

    __slots__ = ("at",)
    at: int


type Node = str | Map | Seq


class YamlDocument(Struct):
    """A parsed YAML file. If parsing failed, ``root`` is None and ``findings`` has the reason."""

    file: str
    root: Map | None = None
    positions: array[int] = field(default_factory=lambda: array("Q"))
    findings: list[Finding] = field(default_factory=list)

    def locate(self, path: KeyPath) -> tuple[int, int, int]:
        """Follow ``path`` as far as it exists. Return the line, the column and the number of steps followed."""
        node: Json = self.root
        place = (1, 1)
        steps = 0
        for part in path:
            if isinstance(node, Map) and isinstance(part, str) and part in node:
                place = unpack(self.positions[node.at + list(node).index(part)])
                node = node[part]
            elif isinstance(node, Seq) and isinstance(part, int) and part < len(node):
                place = unpack(self.positions[node.at + part])
                node = node[part]
            else:
                break
            steps += 1
        return (*place, steps)

    def keep_keys(self, kept: Container[str]) -> None:
        """Remove the other top-level keys."""
        assert self.root is not None
        selected = Map()
        selected.at = len(self.positions)
        for i, (key, value) in enumerate(self.root.items()):
            if key in kept:
                selected[key] = value
                self.positions.append(self.positions[self.root.at + i])
        self.root = selected

    def add(self, line: int, column: int, message: str, *, hint: str | None = None) -> None:
        """Record an error at a position in the file."""
        self.findings.append(Finding(self.file, line, column, (), message, hint=hint))


def pack(line: int, column: int, quoted: bool) -> int:
    """Pack a zero-based line and column into one integer. Its lowest bit marks a quoted value."""
    return (line << _COLUMN_BITS | min(column, _MAX_COLUMN)) << 1 | quoted


def unpack(position: int) -> tuple[int, int]:
    """Return the one-based line and column of a packed position."""
    place = position >> 1
    return (place >> _COLUMN_BITS) + 1, (place & _MAX_COLUMN) + 1


def parse(file: str, text: str) -> YamlDocument:
    """Parse the contents of ``file``. Errors are recorded in the document's ``findings`` and never raised."""
    if (at := find_bad_byte(text)) is not None:
        document = YamlDocument(file)
        document.add(*_locate(text, at), "not UTF-8", hint="save the file as UTF-8")
        return document
    document = _parse_text(file, text)
    if may_be_pasted(text):
        document = _repair_layout(document, text)
        _report_pasted(document)
    return document


def _locate(text: str, index: int) -> tuple[int, int]:
    """Return the one-based line and column of a character."""
    before = re.split(_LINE_END, text[:index])
    return len(before), len(before[-1]) + 1


def _parse_text(file: str, text: str) -> YamlDocument:
    document = YamlDocument(file)
    try:
        # PyYAML lacks libyaml if pip had to build it, as for a Python that has no wheel of it.
        parser = yaml.CBaseLoader(text) if yaml.__with_libyaml__ else yaml.BaseLoader(text)
        document.root = _Builder(document, parser.get_event, text).build()
        document.keep_keys({key for key in document.root if not key.startswith(IGNORED_PREFIX)})
    except _ParseAborted:
        document.root = None
    except ReaderError as error:
        code = error.character if isinstance(error.character, int) else ord(str(error.character)[:1] or "\0")
        before = re.split(_LINE_END, text.partition(chr(code))[0])
        document.add(len(before), len(before[-1]) + 1, f"the control character U+{code:04X} is not allowed in YAML")
    except yaml.MarkedYAMLError as error:
        _report_syntax_error(document, text, error)
    return document


def _walk(document: YamlDocument, node: Json, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str, int]]:
    """Yield the path, text and position of everything below ``node``. Mappings and lists have no text."""
    if isinstance(node, Map | Seq):
        entries: Iterable[tuple[str | int, Json]] = node.items() if isinstance(node, Map) else enumerate(node)
        for i, (key, value) in enumerate(entries):
            yield (*path, key), value if isinstance(value, str) else "", document.positions[node.at + i]
            yield from _walk(document, value, (*path, key))


def _has_broken_layout(document: YamlDocument) -> bool:
    """Return True if a space of another kind starts a key, or has turned a whole section into text."""
    for path, value, _ in _walk(document, document.root):
        starts_key = re.match(f"-?[{SPACES}]", str(path[-1]))
        is_section = len(path) == 1
        if starts_key or (is_section and re.search(f"[{SPACES}]", value)):
            return True
    return False


def _repair_layout(document: YamlDocument, text: str) -> YamlDocument:
    """Parse again with plain spaces if other spaces broke the structure. A sound file is left as it is."""
    if document.root is not None and not _has_broken_layout(document):
        return document
    repaired = re.sub(_LAYOUT, lambda layout: re.sub(f"[{SPACES}]", " ", layout[0]), text)
    if repaired == text:
        return document
    at = next(i for i, character in enumerate(text) if character != repaired[i])
    document = _parse_text(document.file, repaired)
    message = f"{name_character(text[at])} is read as a space in indentation and after keys; type plain spaces"
    document.findings.append(Finding(document.file, *_locate(text, at), (), message, Severity.ADVISORY))
    return document


def _report_pasted(document: YamlDocument) -> None:
    for path, value, position in _walk(document, document.root):
        remark = None
        if path[-1] == "command":
            remark = check_command(value)
        elif path[-1] not in ("schedule", "subject", "body"):  # Schedules have their own errors; the others are prose.
            remark = check_value(value, quoted=bool(position & 1))
        if remark := remark or check_value(str(path[-1])):
            document.findings.append(Finding(document.file, *unpack(position), path, remark, Severity.ADVISORY))


def _get_line(text: str, index: int) -> str:
    return "".join(re.split(_LINE_END, text, maxsplit=index + 1)[index : index + 1])


def _report_syntax_error(document: YamlDocument, text: str, error: yaml.MarkedYAMLError) -> None:
    mark = error.problem_mark or error.context_mark
    line, column = (mark.line, mark.column) if mark else (0, 0)
    source_line = _get_line(text, line)
    indent = source_line[: len(source_line) - len(source_line.lstrip())]
    if "\t" in indent or source_line[column : column + 1] == "\t":
        column = source_line.index("\t")
        document.add(line + 1, column + 1, "YAML: a tab is not allowed for indentation", hint="indent with spaces")
        return
    hint = suggest_fix(source_line)
    if hint is None and error.context and error.context_mark and error.context_mark.line != line:
        hint = f"{error.context} that begins in line {error.context_mark.line + 1}"
        if fix := suggest_fix(_get_line(text, error.context_mark.line)):
            hint += f"; {fix}"
    document.add(line + 1, column + 1, f"YAML: {error.problem or 'syntax error'}", hint=hint)


class _ParseAborted(Exception):
    """Aborts parsing after a fatal finding has been recorded."""


class _Builder:
    """Builds nodes from the parser's events, without recursion."""

    def __init__(self, document: YamlDocument, next_event: Callable[[], Any], text: str) -> None:
        self._text = text
        self._document = document
        self._positions = document.positions
        # Typed as Any, because the YAML grammar determines which event comes next.
        self._next = next_event
        self._anchors: dict[str, tuple[Node, int]] = {}
        self._open_anchors: set[str] = set()
        self._budget = self._max_values = min(MIN_ALIAS_VALUES + len(text), MAX_ALIAS_VALUES)
        self._keys: dict[str, str] = {}

    def build(self) -> Map:
        """Return the root mapping, which is empty for an empty file."""
        self._next()  # the start of the stream
        event = self._next()
        if isinstance(event, yaml.StreamEndEvent):
            root = Map()
            root.at = 0
            return root
        event = self._next()
        node, position = self._read_node(event)
        self._next()  # the end of the document
        event = self._next()
        if not isinstance(event, yaml.StreamEndEvent):
            mark = event.start_mark
            self._fail(mark, "a second YAML document begins here", "one document per file; use `include` or more files")
        if isinstance(node, str) and not position & 1 and node in ("", "~", "null"):
            node = Map()
            node.at = 0
        if not isinstance(node, Map):
            kind = "a list" if isinstance(node, Seq) else "text"
            line, column = unpack(position)
            message = f"the file holds {kind}, not a mapping of keys such as `jobs:`"
            self._document.add(line, column, message, hint=suggest_fix(_get_line(self._text, line - 1)))
            raise _ParseAborted
        return node

    def _fail(self, mark: yaml.Mark, message: str, hint: str | None = None) -> None:
        self._document.add(mark.line + 1, mark.column + 1, message, hint=hint)
        raise _ParseAborted

    def _read_node(self, event: Any) -> tuple[Node, int]:
        """Read the whole node that starts with ``event``. Return it with its position."""
        if type(event) is not yaml.MappingStartEvent and type(event) is not yaml.SequenceStartEvent:
            return self._read_leaf(event, 0)
        stack = [self._open(event)]
        scalar, map_end, seq_end = yaml.ScalarEvent, yaml.MappingEndEvent, yaml.SequenceEndEvent
        next_event = self._next
        while True:
            event = next_event()
            kind = type(event)
            frame = stack[-1]
            if kind is scalar and not event.tag and not event.anchor:
                if frame.key is not None:
                    # A mapping entry has the position of its key, so the value's position is not needed.
                    frame.take(event.value, not event.implicit[0])
                    continue
                mark = event.start_mark
                column = mark.column
                place = mark.line << _COLUMN_BITS | (column if column < _MAX_COLUMN else _MAX_COLUMN)
                frame.take(event.value, place << 1 | (not event.implicit[0]))
            elif kind is map_end or kind is seq_end:
                stack.pop()
                node = frame.close(self._positions)
                if frame.anchor:
                    self._open_anchors.discard(frame.anchor)
                    self._anchors[frame.anchor] = (node, frame.position)
                if not stack:
                    return node, frame.position
                stack[-1].take(node, frame.position)
            elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
                if len(stack) >= MAX_DEPTH:
                    self._fail(event.start_mark, f"nested more than {MAX_DEPTH} levels deep")
                stack.append(self._open(event))
            else:
                frame.take(*self._read_leaf(event, len(stack)))

    def _open(self, event: Any) -> _MapFrame | _SeqFrame:
        mark = event.start_mark
        is_map = type(event) is yaml.MappingStartEvent
        self._check_tag(event, "map" if is_map else "seq")
        frame = _MapFrame(self._document, self._keys) if is_map else _SeqFrame()
        frame.position = pack(mark.line, mark.column, True)
        frame.anchor = event.anchor
        if event.anchor:
            self._open_anchors.add(event.anchor)
        return frame

    def _read_leaf(self, event: Any, depth: int) -> tuple[Node, int]:
        mark = event.start_mark
        if isinstance(event, yaml.AliasEvent):
            name = str(event.anchor)
            if name in self._open_anchors:
                self._fail(mark, f"`*{name}` refers to a value that contains it")
            if name not in self._anchors:
                self._fail(mark, f"`*{name}` is undefined: no `&{name}` comes before it")
            node, position = self._anchors[name]
            quoted = bool(position & 1)
            return self._copy(node, mark, depth), pack(mark.line, mark.column, quoted)
        tagged_text = self._check_tag(event, "str")
        position = pack(mark.line, mark.column, tagged_text or not event.implicit[0])
        if event.anchor:
            self._anchors[event.anchor] = (event.value, position)
        return event.value, position

    def _check_tag(self, event: Any, plain: str) -> bool:
        """Reject an unsupported tag. Return True if the tag explicitly selects the type ``plain``."""
        tag: str | None = event.tag
        if not tag or tag == "!":
            return tag == "!"
        known = ("str", "int", "float", "bool", "null") if plain == "str" else (plain,)
        if not tag.startswith(_TAG) or tag.removeprefix(_TAG) not in known:
            self._fail(event.start_mark, f"the tag {tag.replace(_TAG, '!!')} is not supported", "remove the tag")
        return tag == _TAG + plain

    def _copy(self, node: Json, mark: yaml.Mark, depth: int) -> Node:
        """Copy an anchored node. Aliases cannot share nodes, because values are converted in place."""
        self._budget -= 1 + (len(node) // ALIAS_VALUE_LENGTH if isinstance(node, str) else 0)
        if self._budget < 0:
            self._fail(mark, f"aliases expand to more than {self._max_values} values", "put shared keys in `defaults`")
        if depth > MAX_DEPTH:
            self._fail(mark, f"nested more than {MAX_DEPTH} levels deep")
        if isinstance(node, Map):
            copy = Map((key, self._copy(value, mark, depth + 1)) for key, value in node.items())
            copy.at = node.at
            return copy
        if isinstance(node, Seq):
            items = Seq(self._copy(value, mark, depth + 1) for value in node)
            items.at = node.at
            return items
        assert isinstance(node, str)
        return node


class _SeqFrame:
    """A sequence being read."""

    __slots__ = ("anchor", "node", "position", "positions")

    key: Final = None

    def __init__(self) -> None:
        self.node = Seq()
        self.positions: list[int] = []
        self.position = 0
        self.anchor: str | None = None

    def take(self, value: Node, position: int) -> None:
        """Append an item."""
        self.node.append(value)
        self.positions.append(position)

    def close(self, positions: array[int]) -> Seq:
        """Append the items' positions to ``positions`` and return the finished sequence."""
        self.node.at = len(positions)
        positions.extend(self.positions)
        return self.node


class _MapFrame:
    """A mapping being read. Keys and values arrive alternately."""

    __slots__ = ("_document", "_key_position", "_keys", "_merges", "anchor", "key", "node", "position", "positions")

    def __init__(self, document: YamlDocument, keys: dict[str, str]) -> None:
        self.node = Map()
        self.positions: list[int] = []
        self.position = 0
        self.anchor: str | None = None
        self._document = document
        self._keys = keys
        self.key: str | None = None
        self._key_position = 0
        self._merges: list[tuple[Node, int]] = []

    def take(self, value: Node, position: int) -> None:
        """Accept the next key or value. For a value, only the quoted bit of ``position`` is used."""
        key = self.key
        if key is None:
            if type(value) is not str:
                hint = "put a value that starts with {{ in quotes" if isinstance(value, Map) else None
                self._document.add(*unpack(position), "a key must be text, not a list or a mapping", hint=hint)
                raise _ParseAborted
            self.key = self._keys.setdefault(value, value)
            self._key_position = position
            return
        self.key = None
        if key == "<<" and not self._key_position & 1:
            self._merges.append((value, self._key_position))
        elif key not in self.node:
            self.node[key] = value
            self.positions.append(self._key_position & ~1 | position & 1)
        else:
            line, column = unpack(self._key_position)
            first = unpack(self.positions[list(self.node).index(key)])[0]
            message = f"the key `{key}` is written twice, in line {first} and in line {line}"
            self._document.add(line, column, message, hint="keep one of them")
            if len(self._document.findings) > MAX_FINDINGS:
                raise _ParseAborted

    def close(self, positions: array[int]) -> Map:
        """Apply merge keys (``<<: *base``), append the entries' positions to ``positions`` and return the mapping."""
        for source, position in self._merges:
            for base in source if isinstance(source, Seq) else [source]:
                if not isinstance(base, Map):
                    self._document.add(*unpack(position), "`<<` takes a mapping or a list of mappings")
                    continue
                for i, (key, value) in enumerate(base.items()):
                    if key not in self.node:
                        self.node[key] = value
                        self.positions.append(positions[base.at + i])
        self.node.at = len(positions)
        positions.extend(self.positions)
        return self.node
