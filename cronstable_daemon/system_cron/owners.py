"""Says which jobs came from the crontab of which user of this machine."""

import os.path
from collections.abc import Mapping
from typing import Final

from cronstable.model.job import Job
from cronstable_daemon.system_cron.crons import Cron

_USER_FOLDERS: Final = frozenset(cron.value for cron in Cron)


class UserJobIndex:
    """Groups the jobs by their owner, once for each configuration."""

    def __init__(self) -> None:
        self._jobs: Mapping[str, Job] | None = None
        self._by_user: Mapping[str, tuple[str, ...]] = {}

    def group(self, jobs: Mapping[str, Job], own_host: str | None) -> Mapping[str, tuple[str, ...]]:
        """Return the names of each user's jobs. ``own_host`` is this machine's name in the imported files."""
        if own_host is None:
            return {}
        if jobs is not self._jobs:
            by_user: dict[str, list[str]] = {}
            for job in jobs.values():
                if (user := _find_owner(job, own_host)) is not None:
                    by_user.setdefault(user, []).append(job.name)
            self._by_user = {user: tuple(names) for user, names in by_user.items()}
            self._jobs = jobs
        return self._by_user


def _find_owner(job: Job, own_host: str) -> str | None:
    origin = job.options.imported_from
    if origin.get("host") != own_host:
        return None  # A user of that name on another server may be another person.
    if "lineChecksum" not in origin:
        return None  # Root has added the job to the file, and it has inherited the other keys from `defaults`.
    folder, user = os.path.split(origin.get("crontab", ""))
    if folder not in _USER_FOLDERS:
        return None  # Root writes the lines of a system crontab, whichever user they name.
    if job.options.user != user:
        return None  # Its owner must not start a job that now runs with the rights of another user.
    return user
