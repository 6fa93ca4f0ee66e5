"""Writes the shell commands at the end of the printed form, which do the work of ``cronstable switch``."""

import os.path
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from cronstable.cli.crontab_import.jobs import Conversion
from cronstable.cli.crontab_import.machine import Crontab
from cronstable.cli.crontab_import.marks import MARK, hash_crontab

_UNMARK: Final = f"s/^{MARK}//"
_DROP_RETURNED: Final = (
    f'{{marked = sub(/^{MARK}/, ""); $1 = $1}} NR == FNR {{if (!marked) active[$0]++; next}} '
    'marked && active[$0]-- > 0 {printf "%dd;", FNR}'
)
"""An awk program that reads a crontab twice. It prints sed's commands that delete each marked line that is active."""
_LEAVE: Final = "# leave: "
_RETURN: Final = "# return: "


def format_handover(conversions: Sequence[Conversion], root: str) -> Iterator[str]:
    """Yield the commands as comment lines. Each has a prefix by which one more command selects it."""
    # `sed -i` keeps a file's owner and mode, and cron notices the new file. It would replace a link, though.
    files = [shlex.quote(os.path.realpath(root + each.crontab.path)) for each in conversions]
    yield "\n# These commands take the imported lines out of cron, unless a file has changed since. They do not check\n"
    yield "# that the daemon has this file, so validate its configuration first. As root:\n"
    yield f"#   sed -n 's/^{_LEAVE}//p' THIS_FILE | sh -e\n"
    for each in conversions:
        yield f"{_LEAVE}{_format_check(each.crontab, root)}\n"
    for file in files:
        # An empty edit fails for a file that cannot be replaced, before any line has left cron.
        yield f"{_LEAVE}sed -i -e '' {file} || exit 1\n"
    for each, file in zip(conversions, files, strict=True):
        # The first command passes over comments, so no line gets a second mark.
        script = ";".join(["/^#/b", *(f"{job.entry.line.number}s/^/{MARK}/" for job in each.jobs)])
        yield f"{_LEAVE}sed -i {shlex.quote(script)} {file}\n"
    yield "\n# These commands put the lines back. Stop cronstable first. As root:\n"
    yield f"#   sed -n 's/^{_RETURN}//p' THIS_FILE | sh\n"
    for file in files:
        yield f'{_RETURN}sed -i "$(awk {shlex.quote(_DROP_RETURNED)} {file} {file}){_UNMARK}" {file}\n'


def _format_check(crontab: Crontab, root: str) -> str:
    refusal = shlex.quote(f"{crontab.path} has changed since the import")
    check = f"{shlex.join(['sed', _UNMARK, root + crontab.path])} | sha256sum | grep -q {hash_crontab(crontab.lines)}"
    return f"{check} || {{ echo {refusal} >&2; exit 1; }}"
