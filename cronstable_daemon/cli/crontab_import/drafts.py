"""Checks the result of an import with the daemon's own loader, before anything is printed or written."""

import os
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from msgspec import Struct

from cronstable.config.files import Reader
from cronstable.model.finding import Finding, Severity, format_key_path
from cronstable.plugin.hints import FIRST_PARTY
from cronstable.plugin.manager import load_plugins
from cronstable.system.text_files import MAX_CONFIG_BYTES
from cronstable_daemon.cli.crontab_import.report import Reporter
from cronstable_daemon.cli.crontab_import.yaml_text import Defaults, measure_own_variables
from cronstable_daemon.loading.loaders import load_now
from cronstable_daemon.system_cron.jobs import Conversion
from cronstable_daemon.system_cron.reasons import Doubt, Reason

MAX_COPIED_VARIABLES: Final = 1 << 20
"""Maximum bytes of the variables that the jobs of one crontab do not inherit. Each job has its own copy."""


class Draft(Struct, frozen=True):
    """The YAML of one crontab."""

    conversion: Conversion
    text: str


class _DraftReader(Reader, kw_only=True):
    """Presents the drafts as files, after those of the folder that they are for."""

    drafts: Mapping[str, Draft]
    has_folder: bool

    def list_files(self, path: str) -> Iterator[str]:
        if self.has_folder:
            yield from super().list_files(path)
        yield from self.drafts

    def read_text(self, path: str) -> str:
        return self.drafts[path].text if path in self.drafts else super().read_text(path)


def has_room(conversion: Conversion, defaults: Defaults, reporter: Reporter) -> bool:
    """Return False, and say so, if the variables would make the YAML too large."""
    # A file that is named on the command line may be as large as the daemon can read.
    limit = MAX_COPIED_VARIABLES if conversion.crontab.is_live else MAX_CONFIG_BYTES // 2
    if measure_own_variables(conversion.jobs, defaults) <= limit:
        return True
    doubt = Doubt(Reason.COPIED_VARIABLES, f"{limit >> 20} MiB")
    reporter.keep_file(conversion.crontab, 0, doubt, len(conversion.jobs))
    return False


def select_valid(drafts: Mapping[str, Draft], folder: str | None, reporter: Reporter) -> dict[str, Draft]:
    """Return the drafts that the loader accepts, by their paths, and report the others.

    Without a folder, the rules of a site's own plugins do not count, because the folder's other files may fulfil them.
    """
    plugins = load_plugins(os.environ)
    valid = dict(drafts)
    # An error can end a load before the other files are checked, so each one takes another round.
    while valid:
        reader = partial(_DraftReader, drafts=valid, has_folder=folder is not None and os.path.isdir(folder))
        findings = load_now(folder or ".", plugins, make_reader=reader, offline=True).findings
        errors = [each for each in findings if each.severity is Severity.ERROR]
        if folder is None:
            errors = [each for each in errors if each.owner in FIRST_PARTY]
        if not errors:
            break
        for path, error in _assign_errors(errors, valid).items():
            conversion = valid.pop(path).conversion
            doubt = Doubt(Reason.INVALID_RESULT, f"{format_key_path(error.path)} {error.message}".strip(), error.hint)
            reporter.keep_file(conversion.crontab, 0, doubt, len(conversion.jobs))
    return valid


def _assign_errors(errors: list[Finding], drafts: Mapping[str, Draft]) -> dict[str, Finding]:
    """Return the first error of each draft. If all errors are in other files, they concern every draft."""
    own = {error.file: error for error in reversed(errors) if error.file in drafts}
    return own or dict.fromkeys(drafts, errors[0])
