"""Builds the command that installs a first-party plugin from the same source as the host.

The plugins are on no package index, so a bare name would find nothing or somebody else's package.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Collection
from importlib.metadata import Distribution
from typing import Final
from urllib.parse import unquote, urlsplit

from cronstable import __version__

_BUILD_NOTE: Final = " ('make dist' in a checkout builds that file)"


def format_install_command(plugin: str, host: Distribution | None, python: str) -> str:
    """Return the command that adds the distribution ``plugin`` to the environment of the interpreter ``python``."""
    if os.path.exists(os.path.join(os.path.dirname(python), os.pardir, "pipx_metadata.json")):
        installer = ["pipx", "inject", "cronstable"]
    elif host is not None and (host.read_text("INSTALLER") or "").strip() == "uv":
        installer = ["uv", "pip", "install", "--python", python]
    else:
        installer = [python, "-m", "pip", "install"]
    wheel = f"{plugin.replace('-', '_')}-{__version__}-py3-none-any.whl"
    source = None if host is None else _find_source(plugin, wheel, host)
    if source is None:
        return f"{shlex.join(installer)} dist/{wheel}{_BUILD_NOTE}"
    return shlex.join([*installer, source])


def merge_install_commands(commands: Collection[str]) -> str:
    """Return one command that does the work of several from ``format_install_command``."""
    words = [shlex.split(command.removesuffix(_BUILD_NOTE)) for command in commands]
    note = _BUILD_NOTE if any(command.endswith(_BUILD_NOTE) for command in commands) else ""
    return shlex.join([*words[0][:-1], *(each[-1] for each in words)]) + note


def _find_source(plugin: str, wheel: str, host: Distribution) -> str | None:
    """Locate the plugin from the origin that the installer recorded for the host (PEP 610)."""
    try:
        origin = json.loads(host.read_text("direct_url.json") or "")
        if "vcs_info" in origin:
            return f"git+{origin['url']}@{origin['vcs_info']['commit_id']}#subdirectory=plugins/{plugin}"
        url = urlsplit(origin["url"])
    except (ValueError, KeyError, TypeError):
        return None
    path = unquote(url.path)
    folder, name = (os.path.join(path, "plugins"), plugin) if "dir_info" in origin else (os.path.dirname(path), wheel)
    return os.path.join(folder, name) if url.scheme == "file" and os.path.isdir(folder) else None
