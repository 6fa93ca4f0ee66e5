"""The limits of a configuration. docs/reference/limits.md lists them."""

from typing import Final

MAX_JOBS: Final = 500_000
TOO_MANY_JOBS: Final = f"there are more than {MAX_JOBS} jobs; divide them among several daemons"

MAX_DEPTH: Final = 64
"""Maximum nesting of YAML, after aliases are expanded."""

MIN_ALIAS_VALUES: Final = 100_000
MAX_ALIAS_VALUES: Final = 10_000_000
"""Aliases may add the minimum plus one value per character of the file, up to the maximum.

This lets every job of a large file merge a template, but keeps a few lines from expanding to gigabytes.
"""
ALIAS_VALUE_LENGTH: Final = 1024
"""Long text counts as one more value per this many characters."""

MAX_INCLUDE_DEPTH: Final = 100
MAX_DEFAULTS: Final = 10_000
"""Maximum ``defaults`` sections that one file inherits. Files that include each other's includes multiply them."""

MAX_EXCLUSIONS: Final = 500_000
"""Maximum dates and times that one source gives a calendar."""

MAX_FINDINGS: Final = 1000
"""Maximum findings of each severity that are reported."""
