"""Chooses the reporters for the messages about a configuration with errors."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence, Set
from fnmatch import fnmatchcase
from typing import Final

from cronstable.config.validation.accounts import is_other_user
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.plugin.descriptors import Section

DESTINATION_TIMEOUT: Final[Seconds] = 20.0
"""How long a destination has for the errors of a start, before the next one is tried."""
TOTAL_TIMEOUT: Final[Seconds] = 60.0
"""How long further destinations are tried. By default, systemd waits 90 s for a start."""
_MAILTO: Final = "mailto"
_LOCAL_NAME: Final = re.compile(r"[^@]*(@localhost(\.localdomain)?>?)?", re.IGNORECASE)
_HOOKS: Final = ("alert", "onPermanentFailure", "onFailure")


def get_reporters(hook: Json | Section) -> Section:
    """Return the ``report`` block of ``notify``, of ``alert`` or of a hook. It is empty if the hook is off."""
    if not isinstance(hook, Mapping) or hook.get("enabled") is False:
        return {}
    reporters = hook.get("report")
    return reporters if isinstance(reporters, Mapping) else {}


def selects_event(notify: Section, event: str) -> bool:
    """Return True if the section ``notify`` asks for an event. Without ``events``, it asks for all."""
    events = notify.get("events")
    return not isinstance(events, list) or event in events


def list_refusal_reporters(
    notify: Section, shared: Section, job_keys: Sequence[Section], own_names: Set[str]
) -> tuple[Section, ...]:
    """Return the ``report`` blocks that can tell of the errors of a start, best first.

    ``shared`` is ``sharedDefaults``. ``job_keys`` has the ``defaults`` of the files, and then the keys of the jobs.
    The errors quote root's files, so no block has the ``mailto`` of an ordinary user's job.
    ``own_names`` are the names of this server.
    """
    distinct = {repr(block): block for block in _list_blocks(notify, shared, job_keys, own_names) if block}
    return tuple(distinct.values())


def _list_blocks(
    notify: Section, shared: Section, job_keys: Sequence[Section], own_names: Set[str]
) -> Iterator[Section]:
    if selects_event(notify, "reload_failure"):
        yield get_reporters(notify)
    yield get_reporters(shared.get("alert"))
    yield get_reporters(notify)
    of_users = _list_recipients_of_users(job_keys)
    for hook in _HOOKS:
        for keys in job_keys:
            block = dict(get_reporters(keys.get(hook)))
            if hook != "alert":
                # The command of a job's hook may clean up after that job, and not tell anybody.
                block.pop("shell", None)
            if _MAILTO in block and not _may_hear_of_errors(keys, _list_recipients(block), of_users):
                del block[_MAILTO]
            if isinstance(section := block.get(_MAILTO), Mapping) and _is_of_other_server(keys, own_names):
                recipients = {"root" if _LOCAL_NAME.fullmatch(each) else each for each in _list_recipients(block)}
                block[_MAILTO] = {**section, "to": ", ".join(sorted(recipients))}
            yield block


def _is_of_other_server(keys: Section, own_names: Set[str]) -> bool:
    """Return True if the keys tie a job to other servers. A name in its ``mailto`` may be a stranger's here."""
    origin, nodes = keys.get("importedFrom"), keys.get("onNodes")
    if isinstance(origin, Mapping) and origin.get("host"):
        return str(origin["host"]) not in own_names
    if not isinstance(nodes, list) or not nodes:
        return False
    return not any(fnmatchcase(name, str(pattern)) for name in own_names for pattern in nodes)


def _list_recipients_of_users(job_keys: Sequence[Section]) -> set[str]:
    """Return those to whom the ``mailto`` of an ordinary user's job sends."""
    found: set[str] = set()
    for keys in job_keys:
        recipients = set[str]().union(*(_list_recipients(get_reporters(keys.get(hook))) for hook in _HOOKS))
        if recipients and _has_other_user(keys):
            found |= recipients
    return found


def _may_hear_of_errors(keys: Section, recipients: Set[str], of_users: Set[str]) -> bool:
    if _has_other_user(keys):
        return False
    if recipients == {"root"}:
        return True
    if recipients & of_users:
        return False  # A job of root's can inherit a user's address from `defaults`.
    if keys.get("user") is not None or os.geteuid() != 0:
        return True
    # A mistake can hide the user: the jobs below these `defaults` are lost, or an imported job has lost its key.
    is_job = "user" in keys
    return is_job and keys.get("inheritEnvironment") is not False


def _has_other_user(keys: Section) -> bool:
    user = keys.get("user")
    return isinstance(user, str | int) and is_other_user(user)


def _list_recipients(block: Section) -> set[str]:
    section = block.get(_MAILTO)
    text = section.get("to") if isinstance(section, Mapping) else None
    return {each.strip() for each in str(text or "").split(",")} - {""}
