"""Keeps variables of the daemon from the processes that it starts."""

import os
from collections.abc import Mapping
from functools import cache
from typing import Final

from cronstable.process.process_scan import ProcSource

STANDARD_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The ``PATH`` that systemd gives to a service."""
_COERCED_LOCALES: Final = ("C.UTF-8", "C.utf8", "UTF-8")
"""The values that Python gives to ``LC_CTYPE`` if it starts in the C locale (PEP 538)."""


def make_clean_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the locale of the daemon's ``environ``, and a fixed ``PATH``."""
    locale = {name: value for name, value in environ.items() if _is_locale(name)}
    return {"PATH": STANDARD_PATH, **locale}


def undo_locale_coercion(env: dict[str, str]) -> None:
    """Give ``env`` the ``LC_CTYPE`` with which the daemon was started. Python's own would win over any ``LANG``."""
    if env.get("LC_CTYPE") not in _COERCED_LOCALES:
        return
    try:
        original = _read_original_ctype()
    except OSError:
        return  # Only Linux says what a process was started with.
    if original is None:
        del env["LC_CTYPE"]
    else:
        env["LC_CTYPE"] = original


@cache
def _read_original_ctype() -> str | None:
    return ProcSource().read_environ(os.getpid()).get("LC_CTYPE")


def _is_locale(name: str) -> bool:
    return name in ("LANG", "LANGUAGE") or name.startswith("LC_")
