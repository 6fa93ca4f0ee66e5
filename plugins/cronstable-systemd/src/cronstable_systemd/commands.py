"""Converts the ``Exec`` lines of a service to one command. systemd.service(5) defines them."""

import re
import shlex
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from cronstable.api import Json
from cronstable_systemd.units import NotConvertible, Unit
from cronstable_systemd.values import split_words

_KEYS: Final = ("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost")
_NAME: Final = r"[A-Za-z_][A-Za-z0-9_]*"
_SPLIT_VARIABLE: Final = re.compile(rf"\$({_NAME})")
_EXACT_VARIABLE: Final = re.compile(rf"(\$\$|\$\{{{_NAME}\}})")


@dataclass(frozen=True, slots=True)
class _Command:
    key: str
    prefixes: str
    words: list[str]

    @property
    def has_variables(self) -> bool:
        if ":" in self.prefixes:  # This prefix turns systemd's substitution off.
            return False
        for word in self.words:
            exact_variables = set(_EXACT_VARIABLE.findall(word)) - {"$$"}
            if exact_variables or _SPLIT_VARIABLE.fullmatch(word):
                return True
        return False

    @property
    def literal_words(self) -> list[str]:
        return self.words if ":" in self.prefixes else [word.replace("$$", "$") for word in self.words]

    def format_for_shell(self, success_codes: Sequence[int]) -> str:
        text = " ".join(map(_quote, self.words)) if self.has_variables else shlex.join(self.literal_words)
        if "-" in self.prefixes:
            return f"{text} || true"
        if success_codes:
            text += " || accept $?"
        # A condition that fails skips the run without a failure, except with 255.
        code = "$? == 255 ? 255 : 0" if 1 in success_codes else "$? == 255"
        return f"{text} || exit $(({code}))" if self.key == "ExecCondition" else text


def convert_commands(
    service: Unit, environment: Mapping[str, str], success_codes: Sequence[int], *, has_user: bool
) -> Json:
    """Return a list of words, or a shell script if one program with fixed arguments is not enough."""
    quoted = {name for name, value in environment.items() if re.search(r"""["'\\]""", value)}
    commands = [command for key in _KEYS for command in _read(service, key, quoted, has_user=has_user)]
    if not any(command.key == "ExecStart" for command in commands):
        raise NotConvertible(service.path, "[Service] has no ExecStart")
    umask = service.get("Service", "UMask")
    if umask is not None and not re.fullmatch("[0-7]{1,4}", umask.value):
        raise NotConvertible(umask.place, "UMask is not an octal number")
    first = commands[0]
    if len(commands) == 1 and umask is None and not first.has_variables and "-" not in first.prefixes:
        return [*first.literal_words]
    # -e ends the script at a failure, and -f keeps a * in a variable as it is.
    lines = ["set -ef", *([f"umask {umask.value}"] if umask else [])]
    *earlier, last = commands
    if success_codes and earlier:
        # Such a code must not end the script, because the run would succeed without the later commands.
        lines.append(f"accept() {{ case $1 in {'|'.join(map(str, success_codes))}) ;; *) return $1 ;; esac; }}")
    lines += [*(each.format_for_shell(success_codes) for each in earlier), last.format_for_shell(())]
    return "\n".join(lines) + "\n"


def _read(service: Unit, key: str, quoted: Container[str], *, has_user: bool) -> Iterator[_Command]:
    """Yield the commands of a key. ``quoted`` names the variables whose values have quotes or backslashes."""
    for setting in service.list_values("Service", key):
        for is_separator, group in groupby(split_words(service, setting), lambda word: word is None):
            if is_separator:
                continue
            first, *arguments = (word or "" for word in group)
            program = first.lstrip("-@:+!")
            prefixes = first.removesuffix(program)
            if not program:
                raise NotConvertible(setting.place, f"{key} names no program")
            if "@" in prefixes:
                service.refuse(setting, "the program would not get the name after @", "start it through a link")
            if program.startswith("|"):
                service.refuse(setting, "the job would not use the user's shell for |", "write `sh -c`")
            if has_user and ("+" in prefixes or "!" in prefixes):
                service.refuse(setting, "this command would lose the rights of root", "give it a timer of its own")
            split = (match[1] for word in arguments if (match := _SPLIT_VARIABLE.fullmatch(word)))
            for name in dict.fromkeys(name for name in split if name in quoted):
                reason = f"the shell would keep the quotes and backslashes in ${name}, which systemd removes"
                service.refuse(setting, reason, "write its words into the command")
            yield _Command(key, prefixes, [program, *arguments])


def _quote(word: str) -> str:
    """Quote a word for the shell. ``$NAME`` as a whole word is split at spaces, and ``${NAME}`` never is."""
    if _SPLIT_VARIABLE.fullmatch(word):
        return word
    quoted = []
    for index, text in enumerate(_EXACT_VARIABLE.split(word)):
        is_variable = index % 2 == 1  # ``split`` alternates between plain text and matches.
        if not text:
            continue
        if text == "$$":
            quoted.append("\\$")
        elif is_variable:
            quoted.append(f'"{text}"')
        else:
            quoted.append(shlex.quote(text))
    return "".join(quoted) or "''"
