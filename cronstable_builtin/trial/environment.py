"""Replaces the caller's environment by that of a service."""

from __future__ import annotations

import os
import pwd
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import click

_SERVICE: Final = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}


def parse_variables(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    """Return the variables of ``-e``. A name alone stands for the caller's value."""
    variables = {}
    for name, equals, value in (text.partition("=") for text in texts):
        if not name:
            raise click.BadParameter("write NAME or NAME=VALUE")
        if not equals and name not in os.environ:
            raise click.BadParameter(f"{name} is not set here; export it, or write -e {name}=VALUE")
        variables[name] = value if equals else os.environ[name]
    return variables


def build_environment(passed: Mapping[str, str]) -> dict[str, str]:
    """Return what systemd gives to a service of this user, and the ``passed`` variables."""
    account = {}
    with suppress(KeyError):  # The user of a container may have no account.
        entry = pwd.getpwuid(os.geteuid())
        account = {"HOME": entry.pw_dir, "LOGNAME": entry.pw_name, "USER": entry.pw_name, "SHELL": entry.pw_shell}
    return {**_SERVICE, **account, **passed}


def swap_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Make ``environ`` that of this process, where runners look for their settings. Return the former one."""
    former = dict(os.environ)
    os.environ.clear()
    os.environ.update(environ)
    return former
