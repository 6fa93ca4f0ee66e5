"""Shell completion of commands, options and job names."""

import os
import re
from pkgutil import resolve_name
from typing import Final

import click
from click.shell_completion import (
    BashComplete,
    CompletionItem,
    add_completion_class,
    get_completion_class,
    shell_complete,
    split_arg_string,
)

from cronstable_daemon.cli.registry import COMMANDS, COMPLETE_VARIABLE
lazy from cronstable_daemon.cli.plugin_commands import list_plugin_commands

SHELLS: Final = ("bash", "zsh", "fish")

_BASH_SCRIPT: Final = """\
%(complete_func)s() {
    local kind value
    COMPREPLY=()
    while IFS=, read -r kind value; do
        case $kind in
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
            plain) printf -v value %%q "$value"; COMPREPLY+=("$value") ;;
            quoted) COMPREPLY+=("$value") ;;
        esac
    done < <(env COMP_LINE="${COMP_LINE:0:COMP_POINT}" COMP_WORDBREAKS="$COMP_WORDBREAKS" \\
        %(complete_var)s=bash_complete $1)
}

complete -o nosort -F %(complete_func)s %(prog_name)s
"""

_SPECIAL: Final = re.compile(r'[\\"$`]')
"""The characters that bash interprets inside double quotes."""

_CURSOR: Final = "\x01"
"""A marker for the cursor position. It keeps an empty last word from being lost when the line is split."""


class _Bash(BashComplete):
    """Bash completion that supports job names with spaces, quotes and colons.

    Bash replaces only the text after the last word break (such as a colon) or open quote. It inserts the completion
    without quoting it.
    """

    source_template = _BASH_SCRIPT

    def get_completion_args(self) -> tuple[list[str], str]:
        """Return the complete arguments before the cursor, and the partly typed word."""
        *words, last = split_arg_string(os.environ["COMP_LINE"] + _CURSOR)
        return words[1:], last.removesuffix(_CURSOR)

    def complete(self) -> str:
        """Return the completions, one per line, cut down to the part that bash replaces."""
        quote, kept = _find_open_quote(os.environ["COMP_LINE"], os.environ["COMP_WORDBREAKS"])
        items = self.get_completions(*self.get_completion_args())
        return "\n".join(self.format_completion(_trim_and_quote(item, quote, kept)) for item in items)


def _trim_and_quote(item: CompletionItem[str], quote: str, kept: int) -> CompletionItem[str]:
    if item.type != "plain":
        return item
    rest = item.value[kept:]
    if not quote:
        return CompletionItem(rest)
    inside = _SPECIAL.sub(r"\\\g<0>", rest) if quote == '"' else rest.replace("'", "'\\''")
    # Bash adds the closing quote, unless the completion already ends with a quote character.
    if inside.endswith(quote):
        inside += quote
    return CompletionItem(inside, "quoted")


def _find_open_quote(line: str, breaks: str) -> tuple[str, int]:
    """Return the quote open at the end of ``line``, and how many characters of the last word bash keeps."""
    quote = ""
    typed = 0  # the length of the last word, without its quotes and escapes
    kept = 0
    escaped = False
    for char in line:
        if escaped:
            escaped = False
            typed += 1
        elif char == "\\" and quote != "'":
            escaped = True
        elif quote and char == quote:
            quote, kept = "", typed
        elif quote:
            typed += 1
        elif char in "'\"":
            quote, kept = char, typed
        elif char.isspace():
            typed = kept = 0
        else:
            typed += 1
            if char in breaks:
                kept = typed
    return quote, kept


add_completion_class(_Bash)


class _LazyCommandGroup(click.Group):
    """A group of all subcommands that imports each one on demand."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(_list_targets())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        target = _list_targets().get(cmd_name)
        command = resolve_name(target) if target is not None else None
        return command if isinstance(command, click.Command) else None


def _list_targets() -> dict[str, str]:
    """Return the ``module:attribute`` of every subcommand, including those of plugins."""
    targets = {name: command.target for name, command in COMMANDS.items()}
    return targets | {name: command.target for name, command in list_plugin_commands().items()}


def _build_root() -> click.Group:
    options = [
        click.Option(["-c", "--config"], type=click.Path(), help="file or directory"),
        click.Option(["-l", "--log-level"], help="the log level"),
        click.Option(["-v", "--validate-config"], is_flag=True, help="validate the configuration and exit"),
        click.Option(["--job-set-id"], is_flag=True, help="print the job-set ID and exit"),
        click.Option(["--version"], is_flag=True, help="print the version and exit"),
    ]
    return _LazyCommandGroup("cronstable", params=options)


@click.command("completion")
@click.argument("shell", type=click.Choice(SHELLS))
def completion_command(shell: str) -> int:
    """Print the script that lets SHELL complete commands, options and job names.

    Job names come from the node given on the command line or in CRONSTABLE_URL, or else from the configuration.

    \b
    cronstable completion bash \\
        > ~/.local/share/bash-completion/completions/cronstable
    cronstable completion zsh > "${fpath[1]}/_cronstable"
    cronstable completion fish > ~/.config/fish/completions/cronstable.fish

    Exit code: 0 on success, 2 for wrong usage.
    """
    completer = get_completion_class(shell)
    if completer is None:
        raise click.ClickException(f"this version of click does not know {shell}")
    click.echo(completer(_build_root(), {}, "cronstable", COMPLETE_VARIABLE).source())
    return 0


def complete() -> int:
    """Print completions for the shell script, which calls cronstable with ``COMPLETE_VARIABLE`` set at each TAB."""
    return shell_complete(_build_root(), {}, "cronstable", COMPLETE_VARIABLE, os.environ[COMPLETE_VARIABLE])
