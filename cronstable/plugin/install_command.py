"""Builds the command that installs a first-party plugin from the same source as the host.

The plugins are on no package index, so a bare name would find nothing or somebody else's package.
"""

import json
import os
import re
import shlex
import shutil
from collections.abc import Collection
from importlib.metadata import Distribution
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from cronstable import __version__

_BUILD_NOTE: Final = " ('make dist' in a checkout builds that file)"
_IMAGE_ARGUMENTS: Final = "image-arguments"
"""The file in the image's environment that has a line ``NAME=VALUE`` for each of its build arguments.

``BUILD`` has the options that name the image and its Dockerfile, unless those are the usual ones.
"""
_PLUGINS: Final = "PLUGINS="


def format_install_command(plugin: str, host: Distribution | None, python: str) -> str:
    """Return the command that adds the distribution ``plugin`` to the environment of the interpreter ``python``."""
    environment = os.path.join(os.path.dirname(python), os.pardir)
    if (rebuild := _format_image_build(plugin, environment)) is not None:
        return rebuild
    if Path(python).match("cronstable-versions/install-*/bin/*"):
        return _format_make_install(plugin, Path(python).parents[1], host)
    if os.path.exists(os.path.join(environment, "pipx_metadata.json")):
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
    # The commands differ only in their last word.
    split = [shlex.split(command.removesuffix(_BUILD_NOTE)) for command in commands]
    installer = split[0][:-1]
    targets = [words[-1] for words in split]
    if targets[0].startswith(_PLUGINS):
        names = dict.fromkeys(name for target in targets for name in target.removeprefix(_PLUGINS).split())
        return shlex.join([*installer, _PLUGINS + " ".join(names)])
    note = _BUILD_NOTE if any(command.endswith(_BUILD_NOTE) for command in commands) else ""
    return shlex.join([*installer, *targets]) + note


def _format_image_build(plugin: str, environment: str) -> str | None:
    """Return the command that builds the image again with one more plugin, or None outside the image."""
    try:
        with open(os.path.join(environment, _IMAGE_ARGUMENTS), encoding="utf-8") as file:
            arguments = {name: value.strip() for name, _, value in (line.partition("=") for line in file)}
    except OSError, ValueError:
        return None
    names = [*arguments.get("PLUGINS", "").replace(",", " ").split(), plugin.removeprefix("cronstable-")]
    extras = ["--build-arg", f"EXTRAS={arguments['EXTRAS']}"] if arguments.get("EXTRAS") else []
    options = arguments.get("BUILD", "-t cronstable").split()
    return shlex.join(["docker", "build", *options, ".", *extras, "--build-arg", _PLUGINS + " ".join(names)])


def _format_make_install(plugin: str, environment: Path, host: Distribution | None) -> str:
    """Return the command that repeats ``make install`` with one more plugin."""
    words = ["make"]
    # A container or a minimal server has no sudo. There, root types the command.
    if environment.stat().st_uid == 0 and shutil.which("sudo"):
        words.insert(0, "sudo")
    if host is not None and (source := _find_source(plugin, "", host)):
        words += ["-C", str(Path(source).parents[1])]
    words.append("install")
    if (top := environment.parents[1]).name == "lib":
        words.append(f"PREFIX={top.parent}")
    records = environment.glob("lib/*/site-packages/cronstable_*.dist-info/direct_url.json")
    # PLUGINS takes only the checkout's plugins. The others are kept without being named.
    found = (re.search(rb'/plugins/cronstable-([\w-]+)"', record.read_bytes()) for record in records)
    names = sorted(match[1].decode() for match in found if match)
    return shlex.join([*words, _PLUGINS + " ".join([*names, plugin.removeprefix("cronstable-")])])


def _find_source(plugin: str, wheel: str, host: Distribution) -> str | None:
    """Locate the plugin from the origin that the installer recorded for the host (PEP 610)."""
    try:
        origin = json.loads(host.read_text("direct_url.json") or "")
        if "vcs_info" in origin:
            return f"git+{origin['url']}@{origin['vcs_info']['commit_id']}#subdirectory=plugins/{plugin}"
        url = urlsplit(origin["url"])
    except ValueError, KeyError, TypeError:
        return None
    path = unquote(url.path)
    is_checkout = "dir_info" in origin
    folder = os.path.join(path, "plugins") if is_checkout else os.path.dirname(path)
    if url.scheme != "file" or not os.path.isdir(folder):
        return None
    return os.path.join(folder, plugin if is_checkout else wheel)
