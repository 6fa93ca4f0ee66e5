"""Checks that a validator's findings stay with their jobs when other jobs stand around them."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

import yaml

from cronstable.model.finding import KeyPath, format_key_path
from cronstable.testing._watched_plugin import WatchedPlugin

type _Files = Mapping[str, str]
type _Jobs = list[Any]

_PLAIN: Final = {"command": "true", "schedule": "41 3 * * *"}
_OTHER_JOBS: Final[Mapping[str, Mapping[str, object]]] = {
    "a disabled job": {**_PLAIN, "enabled": False},
    "an ordinary job": _PLAIN,
    "a job whose command is a list": {**_PLAIN, "command": ["true"]},
    "a job with a runner": {"schedule": "41 3 * * *", "http": {"url": "http://127.0.0.1/"}},
    "an @reboot job": {**_PLAIN, "schedule": "@reboot"},
}
_FIRST_CRONTAB: Final = {"0-kit.crontab": "41 3 * * * true\n"}


class _Blame(NamedTuple):
    """A hook has a problem at the ``keys`` of the job with this name."""

    hook: str
    job: str
    keys: KeyPath


def check_blame(plugin: WatchedPlugin, files: _Files) -> None:
    """Fail if a finding of ``files`` leaves its job because other jobs have been added."""
    if not all(map(_is_yaml, files)):
        files = {"0-kit.yaml": "jobs: []", **files}  # This makes room for jobs before those of a crontab.
    # The variants are written anew, which may change a value. So this is too.
    files = _change_jobs(files, lambda jobs, _: jobs)
    expected = _load_blames(plugin, files)
    if not expected:
        return
    for what, together, others_alone in _list_additions(files):
        for blame in _list_lost(plugin, together, expected):
            is_excused = _is_taken(plugin, others_alone, blame) or _depends_on_count(plugin, files, blame)
            assert is_excused, (
                f"If {what} comes first, {blame.hook} no longer names {format_key_path(blame.keys) or 'the entry'} of "
                f"the job {blame.job!r}. Enumerate all jobs in their given order, and skip a job with `continue`."
            )


def _list_additions(files: _Files) -> Iterator[tuple[str, _Files, _Files]]:
    """Yield the description of further jobs, the files with them, and the files with only them."""
    yaml_files = {name: text for name, text in files.items() if _is_yaml(name)}
    empty = _change_jobs(yaml_files, lambda jobs, _: [])
    for what, job in _OTHER_JOBS.items():
        add = partial(_surround, job)
        yield what, _change_jobs(files, add), _change_jobs(empty, add)
    yield "a job of a crontab", {**_FIRST_CRONTAB, **files}, {**_FIRST_CRONTAB, **empty}


def _surround(other: Mapping[str, object], jobs: _Jobs, file_number: int) -> _Jobs:
    # Sorting by name swaps these two.
    return [{"name": f"zz-kit-{file_number}", **other}, *jobs, {"name": f"aa-kit-{file_number}", **other}]


def _list_lost(plugin: WatchedPlugin, files: _Files, expected: list[_Blame]) -> list[_Blame]:
    found = _load_blames(plugin, files)
    # After an error, such as that of an added job, the host may not show a job to a hook at all.
    seen = {(call.hook, job.get("name")) for call in plugin.calls for job in call.before["jobs"]}
    return [blame for blame in expected if blame not in found and (blame.hook, blame.job) in seen]


def _is_taken(plugin: WatchedPlugin, others_alone: _Files, blame: _Blame) -> bool:
    """Return True if the added jobs have the same mistake. A check may name only the first job that has it."""
    others = _load_blames(plugin, others_alone)
    return any((other.hook, other.keys) == (blame.hook, blame.keys) for other in others)


def _depends_on_count(plugin: WatchedPlugin, files: _Files, blame: _Blame) -> bool:
    """Return True for a finding such as "the third job is one too many", which any further job rightly moves."""
    alone = _change_jobs(files, lambda jobs, _: [job for job in jobs if job.get("name") == blame.job])
    if blame in _load_blames(plugin, alone):
        return False
    return blame not in _load_blames(plugin, _change_jobs(files, partial(_surround, _PLAIN)))


def _load_blames(plugin: WatchedPlugin, files: _Files) -> list[_Blame]:
    plugin.load(files)
    blames = []
    for call in plugin.calls:
        jobs = call.before["jobs"]
        for problem in call.problems:
            match problem.path:
                case ("jobs", int(i), *keys) if 0 <= i < len(jobs):
                    blames.append(_Blame(call.hook, jobs[i].get("name"), tuple(keys)))
    return blames


def _change_jobs(files: _Files, change: Callable[[_Jobs, int], _Jobs]) -> _Files:
    """Call ``change`` with the jobs and the number of each YAML file that has a list of jobs."""
    changed = dict(files)
    for number, (name, text) in enumerate(files.items()):
        document = yaml.safe_load(text) if _is_yaml(name) else None
        if isinstance(document, dict) and isinstance(document.get("jobs"), list):
            changed[name] = yaml.safe_dump({**document, "jobs": change(document["jobs"], number)}, sort_keys=False)
    return changed


def _is_yaml(name: str) -> bool:
    return name.endswith((".yaml", ".yml"))
