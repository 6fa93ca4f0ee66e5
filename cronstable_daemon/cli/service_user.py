"""Finds the user of the systemd service, and says which jobs that user cannot start."""

import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from cronstable.cron.phrases import join_words
from cronstable.system.text_files import read_leniently

PACKAGED_USER: Final = "cronstable"
"""The ``User`` in the unit that this project ships."""
_UNIT_FOLDERS: Final = ("/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")


def find_service_user(root: str = "") -> str | None:
    """Return the ``User`` of the unit and its drop-ins below ``root``, or None if no unit is installed."""
    candidates = (Path(root + folder, "cronstable.service") for folder in _UNIT_FOLDERS)
    unit = next(filter(Path.is_file, candidates), None)
    if unit is None:
        return None
    drop_ins = sorted(Path(root + _UNIT_FOLDERS[0], "cronstable.service.d").glob("*.conf"))
    user = ""
    for file in (unit, *drop_ins):
        with suppress(OSError):
            for found in re.finditer(r"(?m)^[ \t]*User[ \t]*=(.*)", read_leniently(str(file))):
                user = found[1].strip()
    return "root" if user in ("", "0") else user


def explain_refused_users(service_user: str, users: Iterable[str]) -> str | None:
    """Say that the service cannot run the jobs of some of these users, and how to change that. Or return None."""
    others = sorted(set(users) - {service_user})
    if service_user == "root" or not others:
        return None
    return (
        f"the systemd service runs as {service_user}, so it cannot run a job as {join_words(others)}; run "
        "`sudo systemctl edit cronstable`, write `User=root` below `[Service]`, and restart the service"
    )
