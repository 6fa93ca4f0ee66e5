"""Finds the service manager that a folder of units belongs to: its other folders, its user and its enabled timers."""

import grp
import os
import pwd
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_SYSTEM_FOLDERS: Final = tuple(f"{each}/systemd/system" for each in ("etc", "run", "usr/local/lib", "usr/lib", "lib"))
"""Where systemd looks for units, below the root. An earlier folder overrides a later one."""
_GLOBAL_USER_FOLDERS: Final = tuple(each.removesuffix("system") + "user" for each in _SYSTEM_FOLDERS)
_HOME_FOLDERS: Final = (".config/systemd/user", ".local/share/systemd/user")
_LINK_SUFFIXES: Final = (".wants", ".requires", ".upholds")
"""The folders in which ``systemctl enable`` links a unit."""


@dataclass(frozen=True, slots=True)
class Account:
    """The user of a service manager. ``is_assumed`` means that nothing but the importing user points to it."""

    name: str
    home: str
    uid: int
    gid: int
    is_assumed: bool = False

    @property
    def specifiers(self) -> dict[str, str]:
        """The values of ``%u`` and its like."""
        values = {"u": self.name, "h": self.home, "U": str(self.uid), "G": str(self.gid)}
        with suppress(KeyError):
            values["g"] = grp.getgrgid(self.gid).gr_name
        return values


@dataclass(frozen=True, slots=True)
class Manager:
    """A service manager. ``folders`` hold its units, the strongest first.

    ``user`` is None for the system's manager. ``enabled`` is None for loose files, which do not show what is enabled.
    """

    folders: Sequence[Path]
    user: Account | None
    enabled: frozenset[str] | None


class UnknownUser(Exception):
    """The folder of a user's units belongs to no account of this machine."""


def find_account(name: str) -> Account:
    """Return the account with this name, or raise ``KeyError``."""
    return _convert_account(pwd.getpwnam(name))


def find_folder(timer: Path) -> Path:
    """Return the folder of units that has a timer, or a link that enables it."""
    return timer.parent.parent if timer.parent.suffix in _LINK_SUFFIXES else timer.parent


def list_links(folder: Path) -> Iterator[Path]:
    """Yield the links that enable timers in a folder of units."""
    return (link for suffix in _LINK_SUFFIXES for link in folder.glob(f"*{suffix}/*.timer"))


def find_manager(folder: Path, given: Sequence[Path], user: Account | None) -> Manager:
    """Return the manager of ``folder``. ``given`` and ``user`` come from the command line. Raises ``UnknownUser``."""
    installed: list[Path] = []
    if (root := _find_base(folder, _SYSTEM_FOLDERS)) is not None:
        installed = [root / each for each in _SYSTEM_FOLDERS]
    elif (home := _find_base(folder, _HOME_FOLDERS)) is not None:
        user = user or _find_owner(home)
        installed = _list_user_folders(home, Path("/"))
    elif Path(os.path.abspath(folder)).parts[-2:] == ("systemd", "user"):
        user = user or _find_importing_user()
        if (root := _find_base(folder, _GLOBAL_USER_FOLDERS)) is not None:
            installed = _list_user_folders(Path(user.home), root)
    own = given if folder in given else [folder, *given]
    spellings = {os.path.abspath(each): each for each in own}
    folders = list(dict.fromkeys(spellings.get(str(each), each) for each in (*installed, *own)))
    has_links = any(any(each.glob(f"*{suffix}")) for each in folders for suffix in _LINK_SUFFIXES)
    return Manager(folders, user, _list_enabled(folders) if installed or has_links else None)


def _find_base(folder: Path, endings: Sequence[str]) -> Path | None:
    """Return the root or the home above a standard folder. It need not be this machine's, as with a mounted disk."""
    for path in (os.path.abspath(folder), os.path.realpath(folder)):
        for ending in endings:
            if path.endswith(f"/{ending}"):
                return Path(path.removesuffix(ending))
    return None


def _list_user_folders(home: Path, root: Path) -> list[Path]:
    config, data = (home / each for each in _HOME_FOLDERS)
    etc, run, *packages = (root / each for each in _GLOBAL_USER_FOLDERS)
    return [config, etc, run, data, *packages]


def _list_enabled(folders: Sequence[Path]) -> frozenset[str]:
    """Return the names of the linked timers. A link to /dev/null cancels the same link in a weaker folder."""
    links: dict[tuple[str, str], Path] = {}
    for link in (link for folder in folders for link in list_links(folder)):
        links.setdefault((link.parent.name, link.name), link)
    targets = {link: os.path.realpath(link) for link in links.values()}
    # A link may have the name of an alias.
    names = ((link.name, os.path.basename(target)) for link, target in targets.items() if target != os.devnull)
    return frozenset(name for pair in names for name in pair)


def _find_owner(home: Path) -> Account:
    """Return the account whose home this is. Of several, the owner of the folder is preferred."""
    real = os.path.realpath(home)
    entries = pwd.getpwall()
    with suppress(KeyError, OSError):
        # A directory service may not list its accounts.
        entries.insert(0, pwd.getpwuid(home.stat().st_uid))
    for entry in entries:
        if os.path.realpath(entry.pw_dir) == real:
            return _convert_account(entry)
    if real == os.path.realpath(os.path.expanduser("~")):
        return _find_importing_user()
    raise UnknownUser(f"it is a user's unit, and no account here has the home {home}; name the user with --user")


def _find_importing_user() -> Account:
    try:
        entry = pwd.getpwuid(os.getuid())
    except KeyError:
        raise UnknownUser("it is a user's unit; name the user with --user") from None
    return Account(entry.pw_name, os.path.expanduser("~"), entry.pw_uid, entry.pw_gid, is_assumed=True)


def _convert_account(entry: pwd.struct_passwd) -> Account:
    return Account(entry.pw_name, entry.pw_dir, entry.pw_uid, entry.pw_gid)
