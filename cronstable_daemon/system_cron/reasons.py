"""The table of the reasons for which a line stays with cron.

Cron stays on after the move, so a line that stays there costs nothing. A line moves only if it will run as before.
A cause says that cron skips something only if that is certain.
"""

from enum import Enum

from msgspec import Struct

_SCRIPT = "put the command into a script"


class Reason(Enum):
    """Each reason has its cause and its remedy, in which ``{}`` is a detail. ``is_error`` makes the exit code 1."""

    def __init__(self, cause: str, remedy: str, is_error: bool = False) -> None:
        self.cause = cause
        self.remedy = remedy
        self.is_error = is_error

    # Whole files.
    SKIPPED_FILE = ("cron skips this file, because {}", "if its jobs should run, correct that")
    OTHER_CRON = ("Debian's cron does not read this folder", "if its jobs should run, install it with `crontab`")
    PACKAGE = ("it belongs to a package", "to move a line, put it into a file of your own in /etc/cron.d")
    LINK = ("this cron can miss an edit behind a link", "replace the link with a copy of the file")
    ODD_NAME = ("its name has a control character", "rename it", True)
    UNREADABLE = ("it cannot be read: {}", "correct that", True)
    OVER_LIMIT = ("it has more than {}", "shorten it, or divide it among files in /etc/cron.d", True)
    COPIED_VARIABLES = (
        "its jobs would need more than {} for their own copies of variables",
        "set each variable once, at the top",
        True,
    )
    BAD_LINE = (
        "Debian's cron may refuse this line, and would then run no line of the file",
        "write a plain comment, `NAME=value` or job of less than 990 bytes, with a Unix line end",
    )
    BROKEN_LINES = ("{} changes where cron ends this line", "remove it")
    INVALID_RESULT = ("the daemon would refuse the result: {}", "correct what that comes from", True)

    # Lines that something else owns.
    MANAGED = (
        "{} manages this line, and would write it back",
        "take it out of that tool, and delete the comment that marks it",
    )
    RUN_PARTS = ("packages add scripts to this folder of run-parts", "to move a script, give it a line of its own")
    EQUAL_LINE = ("the equal line {} stays", "let that one move, or make the two differ")

    # The line itself.
    NOT_CONVERTIBLE = ("{}", "correct it", True)
    ODD_CHARACTER = ("it has {}", f"remove that, or {_SCRIPT}", True)
    NO_LINE_BREAK = ("cronie drops a last line without a line break", "if the job should run, add one")
    ODD_SCHEDULE = (
        "this cron may read the schedule in another way",
        "write numbers, lists and ranges that rise, with 7 for a Sunday at the end of a range",
    )
    BUSYBOX_DAYS = (
        "BusyBox counts these days in its own way",
        "list the days in one of the two columns, with 0 for Sunday, and write `*` in the other",
    )
    ODD_COMMAND = ("this cron may read {} in another way", _SCRIPT)

    # The variables above the line.
    ODD_VARIABLE = (
        "the variable in line {} cannot be carried over",
        "write it as NAME=value, in UTF-8 and without control characters",
        True,
    )
    BUSYBOX_PATH = ("only some builds of BusyBox follow the PATH in line {}", "set PATH in the command")
    ODD_SHELL = ("its SHELL is not a full path", "write one such as /bin/bash")
    ODD_ADDRESS = ("{} is not a list of plain mail addresses", 'write name@host, or `MAILTO=""` for no mail')
    MAIL_FORMAT = ("its mail has a {}, which is not carried over", "remove that, or let the command send its mail")

    # The account and the machine.
    NO_ACCOUNT = ("this machine has no user `{}`", "if the job should run, create the user")
    REFUSED_ACCOUNT = (
        "PAM refuses jobs for {}, as it does if an account or a password has expired",
        "if the job should run, renew the account",
    )
    CLOSED_HOME = ("its user cannot enter the home {}", "create or open it, or set HOME above the line")
    LIMIT = ("PAM's limit in {} is not carried over", "remove the limit, or set it with `ulimit` in the command")
    PAM_VARIABLES = ("the variables in {} are not carried over", "move them to /etc/environment")
    CRON_OPTION = ("cron's setting {} is not carried over", "remove it, and restart cron")


class Doubt(Struct, frozen=True):
    """A reason with its detail. ``hint`` replaces the reason's remedy."""

    reason: Reason
    detail: object = ""
    hint: str | None = None

    @property
    def cause(self) -> str:
        """What is in the way."""
        return self.reason.cause.format(self.detail)

    @property
    def remedy(self) -> str:
        """What would let the line move."""
        return self.hint or self.reason.remedy
