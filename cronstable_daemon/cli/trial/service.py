"""Reads the variables that the systemd unit and the Ansible role give to the daemon."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import click

from cronstable.system.text_files import read_leniently
from cronstable_daemon.cli.loading import warn
from cronstable_daemon.cli.registry import DEFAULT_CONFIG

_FILES: Final = ("/etc/default/cronstable", "/etc/default/cronstable-site")
_PIECE: Final = r"""[ \t]*+(?:'([^']*)'?|"((?:\\.|[^"\\])*)"?|((?:[ \t]*+(?:\\.|[^\\ \t\r\n]))++))"""
"""A part of a value: in single quotes, in double quotes, or the rest of the line."""
_ASSIGNMENT: Final = re.compile(rf"^[ \t]*([A-Za-z_]\w*)[ \t]*=((?:{_PIECE})*)", re.ASCII | re.DOTALL | re.MULTILINE)


class ServiceVariables(NamedTuple):
    """``is_complete`` is False if a file could not be read."""

    values: dict[str, str]
    is_complete: bool


def list_service_files(config: str) -> Sequence[str]:
    """Return the service's files of variables, if ``config`` is the service's configuration or a part of it."""
    for normalize in (os.path.abspath, os.path.realpath):
        if Path(normalize(config)).is_relative_to(normalize(DEFAULT_CONFIG)):
            return _FILES
    return ()


def read_service_variables(files: Sequence[str]) -> ServiceVariables:
    """Read the files, of which the last wins. Print the names that each sets, or why it cannot be read."""
    values: dict[str, str] = {}
    is_complete = True
    for file in files:
        try:
            found = _parse(read_leniently(file))
        except FileNotFoundError:
            continue
        except OSError as error:
            warn(f"the job lacks the service's variables in {file} ({error.strerror}); use sudo, or set them with -e")
            is_complete = False
            continue
        if found:
            click.echo(f"cronstable: {file} sets {', '.join(sorted(found))}", err=True)
        values.update(found)
    return ServiceVariables(values, is_complete)


def _parse(text: str) -> dict[str, str]:
    """Follow systemd.exec(5). Unlike an ``env_file``, it has escapes, and ignores a line with ``export``."""
    return {found[1]: re.sub(_PIECE, _unquote, found[2], flags=re.DOTALL) for found in _ASSIGNMENT.finditer(text)}


def _unquote(piece: re.Match[str]) -> str:
    single, double, plain = piece.groups("")
    return single + re.sub(r'\\(?:\n|(["\\`$]))', r"\1", double) + re.sub(r"\\(?:\n|(.))", r"\1", plain)
