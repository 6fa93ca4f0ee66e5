"""The variables of a process that does not inherit those of the daemon."""

from collections.abc import Mapping
from typing import Final

STANDARD_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The ``PATH`` that systemd gives to a service."""


def make_clean_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the locale of the daemon's ``environ``, and a fixed ``PATH``."""
    locale = {name: value for name, value in environ.items() if _is_locale(name)}
    return {"PATH": STANDARD_PATH, **locale}


def _is_locale(name: str) -> bool:
    return name in ("LANG", "LANGUAGE") or name.startswith("LC_")
