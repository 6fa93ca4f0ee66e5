"""Tells the person who imports what stays with cron, and what changes."""

import click
from msgspec import Struct, field

from cronstable.model.printable import cut_middle, escape_line, format_count
from cronstable_daemon.system_cron.machine import Crontab
from cronstable_daemon.system_cron.reasons import Doubt
from cronstable_daemon.system_cron.syntax import Kind, classify

_MAX_LENGTH = 1000


def say(text: str) -> None:
    """Print a line on standard error. It may quote a user's text, which must not control the terminal."""
    click.echo(escape_line(cut_middle(text, _MAX_LENGTH)), err=True)


class Reporter(Struct):
    """Prints each remark once, and counts what stays. ``has_error`` is True after a line that cannot be converted."""

    has_error: bool = False
    _staying_lines: int = 0
    _unread_files: int = 0
    _printed: set[str] = field(default_factory=set)

    def keep_line(self, crontab: Crontab, number: int, doubt: Doubt) -> None:
        """Say that a line stays."""
        self._staying_lines += 1
        self._tell(crontab, number, doubt, "the line")

    def keep_file(self, crontab: Crontab, number: int, doubt: Doubt, count: int | None = None) -> None:
        """Say that a file stays because of a line, or else ``number`` is 0. ``count`` is that of its jobs, if known."""
        if not crontab.lines:
            self._unread_files += 1
        elif count is None:
            self._staying_lines += sum(classify(line) is Kind.JOB for line in crontab.lines)
        else:
            self._staying_lines += count
        self._tell(crontab, number, doubt, "the file")

    def advise(self, crontab: Crontab, number: int, message: str, hint: str | None = None) -> None:
        """Print a remark about a line, or about the file if ``number`` is 0."""
        place = f"{crontab.path}:{number}" if number else crontab.path
        text = f"{place}: {message}; {hint}" if hint else f"{place}: {message}"
        if text not in self._printed:
            self._printed.add(text)
            say(text)

    def summarise(self, moving_lines: int) -> None:
        """Print the last line of an import of the whole machine."""
        staying = format_count(self._staying_lines, "line")
        if self._unread_files:
            staying += f" and {format_count(self._unread_files, 'unread file')}"
        say(f"cronstable: to move at the switch: {format_count(moving_lines, 'line')}; to stay with cron: {staying}")

    def _tell(self, crontab: Crontab, number: int, doubt: Doubt, subject: str) -> None:
        self.has_error |= doubt.reason.is_error
        effect = "stays with cron" if crontab.is_live else "is left out"
        self.advise(crontab, number, f"{doubt.cause}, so {subject} {effect}", doubt.remedy)
