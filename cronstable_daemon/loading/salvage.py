"""Reads the reporters of files with syntax errors, for the message about those errors."""

import os
import re
from typing import Final

from cronstable.config.document import parse
from cronstable.config.files import Reader, Source
from cronstable.plugin.hints import SHARED_DEFAULTS
from cronstable_daemon.loading.file_parts import has_syntax_error, holds_anchors, keep_blocks

_SHARED_ALERT: Final = re.compile(
    rf"(?m)^{SHARED_DEFAULTS}:.*\n(?:(?:[ \t#].*)?\n)*?"
    r"(?P<alert>(?P<indent> +)alert:.*\n(?:(?:(?P=indent) .*| *#.*)?\n)*+)"
)
"""Matches ``sharedDefaults`` up to its ``alert``, and the lines that are indented below that key."""


class SalvagingReader(Reader):
    """Reads the valid top-level keys of a file with broken YAML. Of a broken key, it keeps only ``alert``."""

    def read_text(self, path: str) -> str:
        return super().read_text(path) if os.path.isfile(path) else ""  # A pipe cannot be read again.

    def parse_text(self, path: str, text: str) -> Source:
        source = super().parse_text(path, text)
        if not has_syntax_error(source.document):
            return source

        anchors: list[str] = []

        def is_valid(block: str) -> bool:
            if has_syntax_error(parse(path, "".join([*anchors, block]))):
                return False
            if holds_anchors(block):
                anchors.append(block)
            return True

        salvaged = keep_blocks(text, is_valid)
        shared = _SHARED_ALERT.search(text)
        if shared is not None and _SHARED_ALERT.search(salvaged) is None:
            block = f"\n{SHARED_DEFAULTS}:\n{shared['alert']}"
            salvaged += block if is_valid(block) else ""
        return super().parse_text(path, salvaged)
