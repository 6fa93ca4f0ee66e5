"""Checks the parameters that a job declares, and the values that a caller gives them."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import JobOptions
from cronstable.model.runs import Params
from cronstable.model.secret_names import is_secret_variable

MAX_BYTES: Final = 2048
"""The size limit of all names and values of a run, as JSON. A waiting retry must fit into the claim log."""
MAX_QUOTE_LENGTH: Final = 80

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]{0,63}")
_SHELL: Final = re.compile(r"(.*/)?((ba|da|a|k|z|c|tc|fi)?sh|pwsh|powershell)(\.exe)?")
_DAEMON_NAME: Final = re.compile(r"CRONSTABLE_.*|TRACEPARENT|TRACESTATE", re.IGNORECASE)
_SYSTEM_NAME: Final = re.compile(
    # The loader and the C library.
    r"(LD|DYLD|GLIBC|MALLOC|GCONV|LC)_.*|LANG|LANGUAGE|(LOC|NLS|LIB)PATH|HOSTALIASES|LOCALDOMAIN|RES_OPTIONS|TZDIR"
    # The shell and the account.
    r"|PATH|CDPATH|FPATH|IFS|ENV|BASH.*|SHELL|SHELLOPTS|PS[0-4]|PROMPT_COMMAND|GLOBIGNORE|ZDOTDIR|PWD|OLDPWD"
    r"|HOME|USER|LOGNAME|TMPDIR|XDG_.*|EDITOR|VISUAL|PAGER|LESSOPEN"
    # Interpreters and tools that load code.
    r"|PYTHON[A-Z]*|PERL5?(LIB|OPT|DB)|RUBY(LIB|OPT)|GEM_(HOME|PATH)|NODE_(OPTIONS|PATH)|LUA_(C?PATH|INIT).*"
    r"|PHPRC|PHP_INI_SCAN_DIR|CLASSPATH|JAVA_(HOME|OPTS|TOOL_OPTIONS)|JDK_JAVA_OPTIONS|DOTNET_STARTUP_HOOKS"
    r"|GIT_(SSH|CONFIG|EXEC|ASKPASS|PROXY|EXTERNAL|EDITOR|PAGER).*|SSH_ASKPASS|TAR_OPTIONS|RSYNC_RSH|KUBECONFIG"
    # Where connections go, and whom they trust.
    r"|(?i:(HTTPS?|ALL|NO)_PROXY)|OPENSSL_.*|SSL_CERT_(FILE|DIR)|(CURL|REQUESTS)_CA_BUNDLE|NODE_EXTRA_CA_CERTS"
)


class InvalidParams(Exception):
    """A caller's parameters are refused. The text says what is allowed."""


def check_declarations(declared: Mapping[str, Mapping[str, Any]]) -> Iterator[Problem]:
    """Yield the problems of a job's ``params``, whose types the schema has checked."""
    for name, param in declared.items():
        path: KeyPath = ("params", name)
        if not _NAME.fullmatch(name):
            hint = "use up to 64 letters, digits and `_`, and begin with a letter"
            yield Problem(path, "is not a valid name for a parameter", hint=hint)
        elif _DAEMON_NAME.fullmatch(name):
            yield Problem(path, f"cronstable reserves the variable {name}", hint=f"rename it to `JOB_{name}`")
        elif _SYSTEM_NAME.fullmatch(name):
            message = f"the variable {name} controls how programs run, so a caller must not set it"
            yield Problem(path, message, hint=f"rename it to `JOB_{name}`, or set a fixed value in `environment`")
        choices = tuple(param.get("choices", ()))
        if param.get("secret"):
            if choices:
                yield Problem((*path, "choices"), "would show the values of a secret", hint="remove `choices`")
        elif "default" not in param:
            hint = f"scheduled runs need a value; write `default: {json.dumps(choices[0] if choices else '')}`"
            yield Problem(path, "`default` is missing", hint=hint)
        elif choices and param["default"] not in choices:
            yield Problem((*path, "default"), "is not one of the `choices`", allowed=choices)
        if not all(map(_is_text, (param.get("default", ""), *choices))):
            yield Problem(path, "a value has a NUL or is not valid Unicode", hint="remove that character")
    if (size := _measure({name: param.get("default", "") for name, param in declared.items()})) > MAX_BYTES:
        message = f"the names and defaults take {size} bytes as JSON, and the limit is {MAX_BYTES}"
        yield Problem(("params",), message, hint="keep long values in a file, and pass its name")


def note_possible_secrets(options: JobOptions) -> Iterator[Problem]:
    """Yield a note for each parameter that is shown and stored, although a variable like it would be masked."""
    if not options.hides_params_by_name:
        return  # Its runner refuses `secret: true`.
    for name, param in options.params.items():
        is_decided = "secret" in param or "choices" in param or name in options.secret_params
        if not is_decided and is_secret_variable(name, param.get("default", "")):
            message = f"{name} may be a secret, but its values are shown and stored"
            yield Problem(("params", name), message, Severity.NOTE, hint="write `secret: true` or `secret: false`")


def check_arguments(declared: Iterable[str], arguments: Sequence[str]) -> Iterator[Problem]:
    """Yield an advisory for each parameter that a command without a shell refers to. Nothing would expand it."""
    if any(_SHELL.fullmatch(word) for word in arguments):
        return
    for name in filter(_NAME.fullmatch, declared):
        reference = re.compile(rf"\$[{{(]?{name}\b|{{{{ *(params\.)?{name} *}}}}")
        for i, word in enumerate(arguments):
            if reference.search(word):
                message = f"the parameter {name} is not filled in, because a list runs without a shell"
                hint = f'write the command as one string with "${name}", or let the program read the variable {name}'
                yield Problem(("command", i), message, Severity.ADVISORY, hint=hint)


def accept_values(options: JobOptions, given: Mapping[str, str]) -> Params:
    """Return the given values that differ from the job's defaults, or raise ``InvalidParams``."""
    declared = options.params
    for name, value in given.items():
        if name not in declared:
            known = f"allowed: {', '.join(declared)}" if declared else "the job has no parameters"
            raise InvalidParams(f"unknown parameter {name[:MAX_QUOTE_LENGTH]!r}; {known}")
        choices = declared[name].get("choices")
        if choices and value not in choices:
            allowed = ", ".join(map(repr, choices))
            raise InvalidParams(f"parameter {name} cannot be {value[:MAX_QUOTE_LENGTH]!r}; allowed: {allowed}")
        if not _is_text(value):
            raise InvalidParams(f"parameter {name} must be valid Unicode text without a NUL")
    if (size := _measure(options.fill_params(given.items()))) > MAX_BYTES:
        raise InvalidParams(f"the parameters take {size} bytes as JSON; allowed: {MAX_BYTES}")
    defaults = options.fill_params(())
    return tuple(sorted((name, value) for name, value in given.items() if value != defaults[name]))


def _is_text(value: str) -> bool:
    return re.search(r"[\0\ud800-\udfff]", value) is None


def _measure(values: Mapping[str, str]) -> int:
    return len(json.dumps(values, separators=(",", ":")))
