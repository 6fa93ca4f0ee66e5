"""Finds the variables that a job's shell command reads."""

import re
from collections.abc import Set
from typing import Final

from cronstable.model.job import Job

LOGIN_VARIABLE: Final = re.compile(
    r"HOME|USER|USERNAME|LOGNAME|MAIL|SHELL|PATH|PWD|OLDPWD|SHLVL|_|PS\d|DISPLAY|(XDG|SUDO|DBUS)_.*"
    r"|SSH_(AUTH_SOCK|AGENT_PID|CLIENT|CONNECTION|TTY)"
)
"""Matches the variables that describe the account and the session of a process."""
_LITERAL: Final = re.compile(r"""\\.|'[^']*'|(?<!\S)#.*|("(?:\\.|[^"\\])*")""")
_EXPANDS_AGAIN: Final = re.compile(
    r"(?<![\w.-])((?:ba|da|a|k|z)?sh|eval|trap|su|runuser|flock|envsubst|watch|parallel)\s|<<"
)
_READ: Final = re.compile(r"(?:\$\{?[#!]?|\bprintenv +)([A-Za-z_]\w*)")
_WITH_DEFAULT: Final = re.compile(r"\$\{\w+:?[-+?]")
_LOADS_VARIABLES: Final = re.compile(r"""(?:^|[;&|({\n'"]|\bthen )\s*(?:\. |source |eval |export +"?[$`])""")
_ALWAYS_SET: Final = re.compile(
    r"S?RANDOM|SECONDS|LINENO|PPID|E?UID|HOSTNAME|OSTYPE|PIPESTATUS|REPLY|OPTARG|OPTIND|(BASH|EPOCH)\w*"
    r"|CRONSTABLE_(SCHEDULED_DATE|TIMEZONE)"
)
_ARITHMETIC: Final = re.compile(r"\$\(\((.*?)\)\)")
_SUBSTITUTION: Final = re.compile(r"\$\([^()]*\)")
_VALUE: Final = r"""(?:"[^"]*"|'[^']*'|`[^`]*`|\$\([^)]*\)+|[^\s;&|])*+"""
_COMMAND_START: Final = r"(?:^|[;\n]|&&)\s*(?:(?:export|readonly|env) +)?"


def list_used(job: Job, names: Set[str]) -> list[str]:
    """Return those of ``names`` that a local command reads before it sets them. A script's file is not searched."""
    script = _get_script(job)
    used = names & _list_reads(script)
    return sorted(name for name in used if not _sets_first(script, name, for_the_shell=True))


def list_unset(job: Job, known: Set[str], *, with_defaults: bool) -> list[str]:
    """Return the variables that a local command reads, and that neither it nor ``known`` has.

    ``with_defaults`` includes ``${NAME:-default}``. The search ends where the command loads a file, which may set any.
    """
    script = _LOADS_VARIABLES.split(_get_script(job))[0]
    if not with_defaults:
        script = _WITH_DEFAULT.sub("", script)
    names = {name for name in _list_reads(script) - known if not _ALWAYS_SET.fullmatch(name)}
    if with_defaults:
        return list_used(job, names)
    return sorted(name for name in names if not _may_set(script, name))


def _may_set(script: str, name: str) -> bool:
    return (
        re.search(rf"(?<![\w$-]){name}:?=(?!\S*\$\{{?{name}\b)|\b(for|read)( +[-\w]+)* +{name}\b", script) is not None
    )


def is_set_by_command(job: Job, name: str) -> bool:
    """Return True if a local command sets a variable before it reads it, for the shell or for one program."""
    return _sets_first(_get_script(job), name, for_the_shell=False)


def _get_script(job: Job) -> str:
    """Return the text of a local command in which a shell expands variables."""
    if job.runner is not None:
        return ""
    text = job.command if isinstance(job.command, str) else "\n".join(job.command)
    if _EXPANDS_AGAIN.search(text):
        return text
    if not isinstance(job.command, str):
        return ""
    return _LITERAL.sub(lambda found: re.sub(r"\\.", " ", found[1] or "''"), text)


def _list_reads(script: str) -> set[str]:
    in_sums = re.findall(r"\b[A-Za-z_]\w*", " ".join(_ARITHMETIC.findall(_SUBSTITUTION.sub("0", script))))
    return {*_READ.findall(script), *in_sums}


def _sets_first(script: str, name: str, *, for_the_shell: bool) -> bool:
    """Return True if the script sets a variable before it reads it.

    ``for_the_shell`` leaves out ``NAME=value program``, which sets it only for that program.
    """
    word = re.escape(name)
    assignment = rf"{_COMMAND_START}(?:\w+={_VALUE} +)*{word}={_VALUE}"
    if for_the_shell:
        assignment += rf"(?= *(?:\w+={_VALUE} *)*(?:[;&\n]|$))"
    found = re.search(rf"{assignment}|\bfor {word} in [^;\n]*|\bread (?:-r )?{word}\b", script)
    return found is not None and name not in _list_reads(script[: found.end()])
