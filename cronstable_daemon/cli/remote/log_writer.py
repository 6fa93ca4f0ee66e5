"""Writes the lines of a log to the terminal or to a file, and the notices about them to standard error."""

import shutil
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TextIO

import click
lazy from rich.cells import set_cell_size

from cronstable.model.printable import strip_controls
from cronstable_daemon.cli.terminal import sanitize


class LineWriter:
    """Collects lines until ``flush``, because a write for each line is slow. A ``file`` gets both streams."""

    def __init__(self, file: TextIO | None = None) -> None:
        self._file = file
        self._lines: list[str] = []
        self._is_stderr = False
        self._has_lines = False
        self._is_drawn = False
        self.is_short = False
        """True once it is known that the lines are not the whole log."""

    def add(self, text: str, *, is_stderr: bool = False) -> None:
        """Add a line of text that is safe to print."""
        if self._file is None and is_stderr != self._is_stderr:
            self.flush()
            self._is_stderr = is_stderr
        self._lines.append(text)
        self._has_lines = True

    def add_gap(self, text: str) -> None:
        """Tell that lines are missing. A file gets the text too, so that it cannot pass for a whole log."""
        self.is_short = True
        if self._file is not None:
            self.add(f"[.... {sanitize(text)} ...]")
        self.notify(text)

    def end_early(self, text: str) -> None:
        """Tell that the log is not whole. If it has no line at all, an older file stays intact."""
        self.is_short = True
        if self._file is not None and self._has_lines:
            self.add(f"[.... this log may be incomplete: {sanitize(text)} ...]")

    def draw(self, texts: Sequence[str]) -> None:
        """Show lines that are being redrawn on standard error. On a terminal, the next output replaces them."""
        self.flush()
        self._erase()
        if not sys.stderr.isatty():
            for text in texts:
                click.echo(strip_controls(text), err=True)
        elif texts:
            text = "  ".join(map(strip_controls, texts)).expandtabs()
            click.echo(set_cell_size(text, shutil.get_terminal_size().columns - 1).rstrip(), err=True, nl=False)
            self._is_drawn = True

    def _erase(self) -> None:
        if self._is_drawn:
            self._is_drawn = False
            click.echo("\r\x1b[K", err=True, nl=False)

    def notify(self, text: str) -> None:
        """Print a notice after the lines so far."""
        self.flush()
        self._erase()
        click.echo(f"cronstable: {sanitize(text)}", err=True)

    def finish(self) -> None:
        """Create the file if no line has. It is opened late, so that a failed command leaves an older file intact."""
        if self._file is not None and not self.is_short:
            self._file.write("")

    def flush(self) -> None:
        """Write the collected lines. Raise ``ClickException`` if they cannot be written, except to a closed pipe."""
        lines, self._lines = self._lines, []
        try:
            if lines:
                self._erase()
                click.echo("\n".join(lines), self._file, err=self._is_stderr)
        except BrokenPipeError:
            # click would exit with 1 for an error with this number. The caller of the command ends quietly with 0.
            raise BrokenPipeError from None
        except OSError as error:
            if self._file is not None:
                with suppress(OSError):
                    self._file.close()  # Closing it later would fail again.
            raise click.ClickException(f"the log cannot be written: {error.strerror or error}") from None
