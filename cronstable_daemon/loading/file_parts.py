"""Separates the jobs of a file with errors from its sections, also if the file is not valid YAML."""

import difflib
import re
from collections.abc import Callable, Collection, Iterator
from typing import Final

from msgspec import Struct

from cronstable.config.document import IGNORED_PREFIX, Map, YamlDocument, parse
from cronstable.config.files import Source
from cronstable.config.schema import ComposedSchema
from cronstable.model.finding import Severity

_VITAL: Final = ("state", "web", "cluster", "requiredPlugins", "sharedDefaults", "include")
"""The keys without which other jobs would run wrongly. They are also looked for at a wrong indentation."""
_NESTING_KEY: Final = re.compile(r"""(?m)(?:^[ \t-]*|(?<=[{,])[ \t]*)["']?(\w+)["']?[ \t]*:[ \t]*(?=\r?$|[{[#])""")
"""Matches a key whose value is a mapping or a list, in block style or in flow style."""
_COMMENT_LINE: Final = re.compile(r"(?m)^[ \t]*#.*")
_BLOCK_START: Final = re.compile(r"(?m)^(?=[^\s#-])")
_BLOCK_KEY: Final = re.compile(r"""["']?([\w-]*)""")
_MAPPING_BLOCK: Final = re.compile(r"\S+:\s*(\{|[\w-]+:)")


class TopKeys(Struct, frozen=True):
    """The top-level ``sections`` of the schema, and the keys that belong to a file's jobs."""

    sections: Collection[str]
    of_jobs: Collection[str]

    @classmethod
    def of(cls, composed: ComposedSchema) -> TopKeys:
        """Collect the keys. A job's own key is at the top if its indentation is wrong."""
        properties = composed.schema["properties"]
        sections = {*properties, *_VITAL} - {"jobs", "defaults"}
        return cls(sections, {"jobs", "defaults", *properties["jobs"]["items"]["properties"]} - sections)

    def may_be_section(self, key: str, *, is_mapping: bool) -> bool:
        """Return True for a section, for a misspelled one, and for a mapping that a missing plugin may own."""
        closest = difflib.get_close_matches(key, sorted({*self.sections, *self.of_jobs}), n=1, cutoff=0.75)
        return closest[0] in self.sections if closest else is_mapping


def has_syntax_error(document: YamlDocument) -> bool:
    """Return True if the parser has refused the text, or a part of it."""
    return any(finding.severity is Severity.ERROR for finding in document.findings)


def holds_anchors(block: str) -> bool:
    """Return True for the text of a top-level key that the loader ignores."""
    return block.lstrip("\"'").startswith(IGNORED_PREFIX)


def keep_blocks(text: str, is_kept: Callable[[str], bool]) -> str:
    """Return the text with only some of its top-level keys. Blank lines replace the others, to keep line numbers."""
    return "".join(block if is_kept(block) else "\n" * block.count("\n") for block in _BLOCK_START.split(text))


def remove_jobs(source: Source, text: str, keys: TopKeys) -> Source | None:
    """Return a file without its jobs and their ``defaults``, or None if a section may be among the removed lines."""
    if source.crontab is not None:
        return Source(source.path, source.document, crontab="", removed_keys=frozenset({"jobs"}))
    document, removed = source.document, set[str]()

    def is_section(block: str) -> bool:
        if holds_anchors(block):
            return True  # A section may refer to them.
        found = _BLOCK_KEY.match(block)
        key = found[1] if found else ""
        is_mapping = _MAPPING_BLOCK.match(_COMMENT_LINE.sub("", block)) is not None
        if keys.may_be_section(key, is_mapping=is_mapping):
            return True
        removed.add(key)
        return False

    if has_syntax_error(document):
        document = parse(source.path, keep_blocks(text, is_section))
    if document.root is None:
        return None
    kept = [key for key, value in document.root.items() if keys.may_be_section(key, is_mapping=isinstance(value, Map))]
    if any(key not in kept for key in _find_vital_keys(text)):
        return None
    removed.update(document.root.keys() - kept)
    document.keep_keys(kept)
    return Source(source.path, document, removed_keys=frozenset(removed))


def _find_vital_keys(text: str) -> Iterator[str]:
    return (key for key in _NESTING_KEY.findall(_COMMENT_LINE.sub("", text)) if key in _VITAL)
