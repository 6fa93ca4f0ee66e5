"""Finds the program that does the work of a shell command, and how the command starts it. It may guess."""

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from cronstable.config.shell_text import is_builtin

_WORD: Final = r"""(?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|`[^`]*`|\$\((?:[^()]|\([^()]*\))*\)|[^\s;&|()<>])++"""
_TOKEN: Final = re.compile(
    rf"#.*|<<(?s:.*)|(?P<redirection>[\d&]?[<>]+&? *{_WORD})|(?P<end>&&|\|[|&]|[;&|()\n])|(?P<word>{_WORD})"
)
"""A comment, a here-document, a redirection, the end of a command, or a word. ``shlex`` would split ``$(a b)``."""
_QUOTING: Final = re.compile(r"""(['"])(.*?)\1|\\(.)""")
_MAX_LENGTH: Final = 2000
_MAX_DEPTH: Final = 20
_BEFORE_PROGRAM: Final = re.compile(r"\w+=.*|[{}!]|if|then|elif|else|fi|while|until|do|done|esac", re.DOTALL)
_TEST: Final = r"\[\[?|test|command -v|which|type|hash"
_TEST_OR_DELAY: Final = rf"{_TEST}|sleep|exit|wait|(perl -l?e|python[\d.]* -c) .*sleep.*"
_PROBE: Final = r"true|false|pgrep|pidof|ps|grep|mountpoint|ping|on_ac_power|systemctl .*is-active"
_PREPARATION: Final = (
    rf"{_TEST_OR_DELAY}|[.:]|cd|pushd|popd|source|export|set|unset|umask|ulimit|for|case"
    r"|read|trap|eval|workon|(conda|nvm|rvm|pyenv) (activate|use|shell)"
)
_SIDE_WORK: Final = (
    rf"{_PROBE}|echo|printf|date|logger|tee|ts|cat|yes|mkdir|touch|git (pull|fetch)|(curl|wget) .*/start"
)
_TIDYING: Final = r"rm|rmdir|mv|ln|chmod|chown|find|kill|pkill|curl|wget"


class _Step(NamedTuple):
    """A command, and the operator that follows it, such as ``&&``."""

    words: list[str]
    operator: str


class _Launcher(NamedTuple):
    """A program that starts another. ``options`` take a value, and ``operands`` words come before the other program."""

    pattern: str
    options: str = ""
    operands: int = 0


_LAUNCHERS: Final = (
    _Launcher(
        r"exec|command|nohup|setsid|chronic|cronic|run-one|busybox|xvfb-run|nocache|unbuffer|npx|uvx|dotnet|Rscript"
    ),
    _Launcher(r"env|nice|ionice|stdbuf|time|systemd-cat", "-u -C -n -c -o -e -f -t -p"),
    _Launcher(r"sudo|doas|runuser(?= -u)", "-u -g --user --group"),
    _Launcher(r"su|runuser|gosu|su-exec|setuidgid|chroot|envdir|taskset|chrt|setlock|cronitor exec", "-s --shell", 1),
    _Launcher(r"flock|lockf", "-w -E -t --wait --timeout", 1),
    _Launcher(r"timeout", "-s -k --signal --kill-after", 1),
    _Launcher(r"sshpass", "-p -f -d -P"),
    _Launcher(r"screen(?!.* -X )", r"-\w*S -c -t -h -Logfile"),
    _Launcher(r"tmux new(-session|-window)?", r"-\w*s -n -c -t -e"),
    _Launcher(r"systemd-run|systemd-inhibit|daemonize", "-u -p -E -c -e -o -l --unit --property --uid --what --why"),
    _Launcher(r"ssh", "-i -p -o -l -F -J", 1),
    _Launcher(r"(bundle|rbenv|pyenv) exec|(poetry|pipenv|uv|conda|deno) run", "-n -p --project --directory"),
    _Launcher(
        r"(docker|podman|kubectl)([- ]compose)?( -\S+ \S+)* (exec|run)",
        "-u -w -e -v -p -n --user --workdir --env --env-file --volume --name --network --mount --entrypoint",
        1,
    ),
    _Launcher(r"(ba|da|a|k|z)?sh", "-o -eo -euo -euxo"),
    _Launcher(r"php[\d.]*(-cli|-cgi)?", "-d -c"),
    _Launcher(r"\$\{?(PHP|PYTHON|NODE)\w*\}?|(python|pypy|perl|ruby|node|nodejs|lua)[\d.]*", "-W -X -r"),
    _Launcher(r"java", "-cp -classpath"),
)
_TAKES_SCRIPT: Final = r"(ba|da|a|k|z)?sh|su|runuser|flock|ssh|tmux"
_DETACHES: Final = (
    r"daemonize|setsid( -\w+)* (-f|--fork)|screen .*-\w*d.*|tmux new(-session)? .*-\w*d.*|start-stop-daemon"
)
_FLOCK_WITHOUT_WAIT: Final = r"flock( -\S+| \d+)* (-[a-z]*n[a-z]*|--nonblock|--nb|-w ?0)"
_INLINE_CODE: Final = r"(python[\d.]* -c|php[\d.]* -r|(perl|ruby|node) -l?e)"

_LEAVES_MACHINE: Final = r"ssh|chroot|docker|podman|kubectl|(docker|podman)-compose"
_KEEPS_PATH: Final = r"exec|command|nohup|setsid|chronic|cronic|run-one|nice|ionice|stdbuf|flock|timeout|(ba|da|a)?sh"
_CHANGES_LOOKUP: Final = re.compile(
    r"""PATH=|\(\s*\)|\(\(|\[\[|(^|[\s;&|({'"])(\.|source|eval|case|function|alias|-\w*l\w*c|sh -l|--login)\s"""
)
"""Matches a command in which a name may be something else than a program on the job's PATH."""
_CHANGES_DIRECTORY: Final = r"cd|pushd|source|\.|eval|git|make|tar|unzip|.* (-C|--chdir|--directory|--project)(=\S*)?"
"""Matches a command after which the directory may be another one, or have other files."""
_KEEPS_DIRECTORY: Final = rf"{_KEEPS_PATH}|env|time|(bundle|pyenv) exec|(poetry|pipenv|uv) run"
_INTERPRETER: Final = r"(python|pypy|perl|ruby|php)[\d.]*|(ba|da)?sh|node(?= \S+\.[cm]?js)"
_RELATIVE_FILE: Final = re.compile(r"[\w.][\w.+@/-]*")
_RELEASE: Final = re.compile(r"/releases/[^/\s]+")
"""Matches the folder that tools such as Capistrano and Deployer create for each deployment."""
_LITERAL_NAME: Final = re.compile(r"/[\w.+@/ -]+|(?!(break|continue|return|shift|disown|popd|getopts)$)\w[\w.+-]*")


def list_commands(text: str) -> list[list[str]]:
    """Return the words of each command in ``text``, without launchers such as ``nice``, ``php`` and ``sh -c``."""
    return [words for words in _list_layers(text, 0) if not _find_launched(words)]


def list_programs(text: str) -> list[str]:
    """Return each program in ``text`` once, with the launchers."""
    return list(dict.fromkeys(words[0] for words in _list_layers(text, 0)))


def list_needs(text: str) -> list[str]:
    """Return what a command certainly needs on its machine: absolute paths, and names that it looks up in PATH."""
    needs = []
    written = set[str]()  # An earlier command may have created any of its arguments.
    for command in split_commands(text):
        uses_path = not _CHANGES_LOOKUP.search(text)
        for words in _unwrap(command, 0):
            name = words[-1] if words[0] == "cd" else words[0]
            is_program = uses_path and words[0] != "cd" and not is_builtin(name)
            if _LITERAL_NAME.fullmatch(name) and name not in written and (name.startswith("/") or is_program):
                needs.append(name)
            if _match_start(_LEAVES_MACHINE, words):
                break
            if _find_launched(words) and not _match_start(_KEEPS_PATH, words):
                uses_path = False
        if not _is_test(command):
            written.update(command[1:])
    return list(dict.fromkeys(needs))


def find_relative_program(text: str) -> str | None:
    """Return the first program or script that a command certainly takes from the directory in which it starts."""
    written = set[str]()  # An earlier command may have created any of its arguments.
    for command in split_commands(text):
        is_script = False
        for words in _unwrap(command, 0):
            if _is_test(words):
                return None  # The author knows that a file may be missing.
            name = words[0]
            if (is_script or "/" in name) and _RELATIVE_FILE.fullmatch(name) and name not in written:
                return name
            if _match_start(_CHANGES_DIRECTORY, words):
                return None
            launched = _find_launched(words)
            if launched and not _match_start(f"{_KEEPS_DIRECTORY}|{_INTERPRETER}", words):
                break
            # After an option, the word may be a module, as in `python -m app.tasks`.
            is_script = _match_start(_INTERPRETER, words) > 0 and words[1:2] == launched[:1]
        written.update(command[1:])
    return None


def split_commands(text: str) -> list[list[str]]:
    """Return the words of each command in ``text``, without quotes and redirections."""
    commands: list[list[str]] = [[]]
    for kind, token in list_tokens(text):
        if kind == "end":
            commands.append([])
        elif kind == "word":
            commands[-1].append(token)
    return [words for words in commands if words]


def list_tokens(text: str) -> Iterator[tuple[str, str]]:
    """Yield the kind and the unquoted text of each ``word``, ``redirection`` and ``end`` of a command."""
    for token in _TOKEN.finditer(text[:_MAX_LENGTH]):
        if token.lastgroup is not None:
            yield token.lastgroup, _QUOTING.sub(r"\2\3", token[0])


def find_script(words: list[str]) -> str | None:
    """Return the script that a command gives to a shell, as in ``nice sh -c 'a > b'``."""
    for layer in _unwrap(words, 0):
        inner = _find_launched(layer)
        if inner and _match_start(_TAKES_SCRIPT, layer) and re.search(r"[\s;>]", inner[0]):
            return inner[0]
    return None


def is_chore(words: list[str]) -> bool:
    """Return True if a command only prepares, announces or tidies up the work."""
    commands = list_commands(shlex.join(words))
    return all(_is_preparation(inner) or _match_start(f"{_SIDE_WORK}|{_TIDYING}", inner) for inner in commands)


def find_work(commands: Sequence[list[str]]) -> list[str] | None:
    """Return the first command that neither prepares nor announces the work. A lone ``echo`` is work too."""
    candidates = [words for words in commands if not _is_preparation(words)]
    main = [words for words in candidates if not _match_start(_SIDE_WORK, words)]
    return next(iter(main or candidates), None)


def describe_work(text: str) -> str:
    """Return a text that is equal for two commands that do the same work, or "" if the command has no program.

    It has the directory, the other machine or container, and the program with its arguments. It leaves out
    redirections, filters and local launchers.
    """
    commands = list_commands(text)
    if (work := find_work(commands)) is None:
        return ""
    directories = [words[-1] for words in commands if words[0] == "cd"]
    remote = [shlex.join(words) for words in _list_layers(text, 0) if _match_start(_LEAVES_MACHINE, words)]
    return _RELEASE.sub("/", shlex.join([*directories, *remote, *work]))


def is_guard(words: list[str]) -> bool:
    """Return True if a command only decides whether or when the work starts."""
    commands = list_commands(shlex.join(words))
    if not commands:
        return "=" not in words[0]  # Only an assignment says something, and a word such as `fi` does not.
    return all(_match_start(f"{_TEST_OR_DELAY}|{_PROBE}", inner) for inner in commands)


def has_guard(text: str) -> bool:
    """Return True if a test before the work can end the command with an exit code other than 0."""
    for step, following in pairwise(_split_steps(text)):
        if step.words[0] in ("if", "while", "until"):
            return False  # The result of a condition is not that of the command.
        commands = list_commands(shlex.join(step.words))
        if any(map(_is_test, commands)):
            exits_with_error = following.words[0] == "exit" and following.words[1:] != ["0"]
            if step.operator == "&&" or (step.operator == "||" and exits_with_error):
                return True
        elif step.operator != "|" and not all(map(_is_preparation, commands)):
            return False
    return False


def ends_in_grep(text: str) -> bool:
    """Return True if the exit code is that of a ``grep`` after a pipe, also within ``sh -c``."""
    steps = [step for step in _split_steps(text) if step.words != ["}"]]
    if not steps:
        return False
    last = steps[-1].words
    if len(steps) > 1 and steps[-2].operator in ("|", "|&"):
        return any(_match_start("[efz]?grep", words) for words in list_commands(shlex.join(last)))
    runs_script = any(_match_start(_TAKES_SCRIPT, words) for words in _unwrap(last, 0))
    return runs_script and len(last[-1]) < len(text) and ends_in_grep(last[-1])


def skips_if_locked(text: str) -> bool:
    """Return True if the command takes a lock with ``flock``, and gives up if the lock is taken."""
    return any(_match_start(_FLOCK_WITHOUT_WAIT, words) for words in _list_layers(text, 0))


def leaves_program(text: str) -> bool:
    """Return True if the command starts a program in the background, and does not wait for it."""
    layers = _list_layers(text, 0)
    if any(_match_start(_DETACHES, words) for words in layers):
        return True
    scripts = [text]
    for words in layers:
        if _match_start(_TAKES_SCRIPT, words):
            scripts += words  # One of them is a script, as in `su -c 'worker &'`.
    has_ampersand = any(step.operator == "&" for script in scripts for step in _split_steps(script))
    return has_ampersand and not any(words[0] == "wait" for words in layers)


def _split_steps(text: str) -> list[_Step]:
    """Work like ``split_commands``, but keep the operators."""
    steps: list[_Step] = []
    words: list[str] = []
    for token in _TOKEN.finditer(text[:_MAX_LENGTH]):
        if token["word"]:
            words.append(_QUOTING.sub(r"\2\3", token["word"]))
        elif token["end"] and token["end"] not in "()" and words:
            steps.append(_Step(words, token["end"]))
            words = []
    return [*steps, _Step(words, "")] if words else steps


def _is_test(words: Sequence[str]) -> bool:
    return not _is_own_script(words) and _match_start(f"{_TEST}|{_PROBE}", words) > 0


def _is_own_script(words: Sequence[str]) -> bool:
    return words[0].rpartition("/")[0] not in ("", "/bin", "/usr/bin")


def _is_preparation(words: Sequence[str]) -> bool:
    return not _is_own_script(words) and _match_start(_PREPARATION, words) > 0


def _match_start(pattern: str, words: Sequence[str]) -> int:
    """Return how many words the pattern matches at the start of a command. The program's folder does not count."""
    line = " ".join([words[0].rpartition("/")[2], *words[1:]])
    found = re.match(rf"(?:{pattern})(?= |$)", line)
    return len(found[0].split()) if found else 0


def _list_layers(text: str, depth: int) -> list[list[str]]:
    return [layer for words in split_commands(text) for layer in _unwrap(words, depth)]


def _unwrap(words: list[str], depth: int) -> Iterator[list[str]]:
    """Yield a command, and then those that it launches."""
    while words and _BEFORE_PROGRAM.fullmatch(words[0]):
        words = words[1:]
    if not words:
        return
    yield words
    inner = _find_launched(words)
    if not inner or depth > _MAX_DEPTH:
        return
    if _match_start(_TAKES_SCRIPT, words) and re.search(r"[\s;]", inner[0]):
        yield from _list_layers(inner[0], depth + 1)
    else:
        yield from _unwrap(inner, depth + 1)


def _find_launched(words: list[str]) -> list[str]:
    """Return the command that a launcher starts, or nothing if the program is none."""
    if _is_preparation(words) or _match_start(_INLINE_CODE, words):
        return []
    if _match_start("su|runuser", words) and "-c" in words:
        return words[words.index("-c") + 1 :][:1]  # The user may come before or after it.
    for launcher in _LAUNCHERS:
        if length := _match_start(launcher.pattern, words):
            rest = _skip_options(words[length:], launcher)
            # Without a command, the operand is what runs, as in `docker run IMAGE`.
            return _skip_options(rest[launcher.operands :], launcher) or rest
    return []


def _skip_options(words: list[str], launcher: _Launcher) -> list[str]:
    while words and words[0].startswith("-"):
        has_value = any(re.fullmatch(option, words[0]) for option in launcher.options.split())
        words = words[2:] if has_value else words[1:]
    return words
