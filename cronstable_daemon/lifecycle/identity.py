"""Says which daemons of one machine count as the same: those that share one of their names."""

import hashlib
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.model import ClusterConfig, Config, StateConfig
from cronstable.config.shell_variables import LOGIN_VARIABLE
from cronstable.model.crontab_lines import is_named_by_line
from cronstable.model.fingerprint import dump_canonical
from cronstable.model.job import Job, Json
from cronstable.model.secret_names import is_secret_variable
from cronstable.plugin.contract.state_store import Topology
from cronstable.system.connection import redact_urls

DEFAULT_DEPLOYMENT: Final = "default"
"""The deployment of a directory without ``deploymentId``. The default store begins with it too."""
MAX_JOBS_ON_MACHINE: Final = 100
"""Each of these names takes a file descriptor."""
MAX_JOBS_IN_DIRECTORY: Final = 1000
"""The kernel takes quadratic time for these names, and a tenth of a second for this many."""

_NOT_THE_PLACE: Final = frozenset(
    {"maxRunsPerJob", "onStoreUnavailable", "gcGraceSeconds", "maxOpsPerSecond", "slotTtlSeconds"}
    | {"catchUpWindow", "ttl", "tls", "password", "value", "fromFile", "fromEnvVar"}
)
"""The keys that say how to use a store, and not where it is."""
_URL_PASSWORD: Final = re.compile(r"(://[^:/@]*):.*(?=@)|password=[^&]*")
"""The user and the query of a store's URL are kept, because they can select the database."""
_SHELL_VARIABLE: Final = re.compile(r"\$\{?([A-Za-z_]\w*)")
"""``list_used`` is more exact. But the default store keeps ``hash_variables``, which must not change in an upgrade."""
_SESSION_VARIABLE: Final = re.compile(
    rf"{LOGIN_VARIABLE.pattern}|HOSTNAME|LANG|LANGUAGE|TZ|TMPDIR|TMP|TEMP"
    r"|TERM|COLUMNS|LINES|EDITOR|PAGER|INVOCATION_ID|JOURNAL_STREAM|(LC|SSH|SYSTEMD|CRONSTABLE)_.*"
)
"""The variables that can differ between a service and a person's shell, although both mean the same jobs."""


class DaemonNames(Struct, frozen=True):
    """The names that a daemon holds on the machine, and those in its state ``directory``, which containers share.

    Another value for one of ``command_variables`` makes the holder of a name an independent daemon. These values may be
    secrets, so they are in no name. ``jobs`` has the job of each name that stands for a single one.
    With ``can_stand_by``, the daemon waits for the holder of a name in the directory, and is not refused.
    """

    on_machine: Sequence[str]
    directory: str | None = None
    in_directory: Sequence[str] = ()
    command_variables: Mapping[str, str] = {}
    jobs: Mapping[str, str] = {}
    can_stand_by: bool = False


def list_daemon_names(config: Config, *, path: str, hostname: str, environ: Mapping[str, str]) -> DaemonNames:
    """Return one name for the configuration at ``path``, and others for its jobs. This resolves links, so it may block.

    The first name still matches after an edit that the running daemon has not loaded.
    Every user of the machine can list the names, so no secret goes into them.
    """
    node = config.name_node(hostname)
    names = _list_names_of_node(config, node, path, environ)
    directory = _locate_own_directory(config)
    if directory is None:
        return names
    jobs = name_jobs_in_store(config, node)
    in_directory = [*jobs, *names.in_directory]
    return replace(
        names, directory=directory, in_directory=in_directory, jobs={**names.jobs, **jobs}, can_stand_by=True
    )


def name_jobs_in_store(config: Config, node: str) -> dict[str, str]:
    """Return the jobs that run here, by a name that each daemon of the store's deployment has for them."""
    assert config.state is not None
    deployment = config.state.section.get("deploymentId") or DEFAULT_DEPLOYMENT
    by_key = _identify_jobs(config.jobs, node)
    return {_make_name(deployment, key): by_key[key] for key in sorted(by_key)[:MAX_JOBS_IN_DIRECTORY]}


def _locate_own_directory(config: Config) -> str | None:
    """Return the directory of the state store, unless the configuration expects other daemons to use it too."""
    if config.cluster is not None or config.state is None or config.state.backend.name == "memory":
        return None
    path = config.state.section.get("path")
    if not isinstance(path, str) or config.state.section.get("topology") == Topology.SHARED:
        return None
    return os.path.realpath(path)


def _list_names_of_node(config: Config, node: str, path: str, environ: Mapping[str, str]) -> DaemonNames:
    """Return the names that only daemons with the same node name share."""
    store = _locate_store(config.state)
    # Containers on the host's network share its names, but a path means something else in each of them.
    root = os.stat("/")
    common = (root.st_dev, root.st_ino, node, store or _locate_election(config.cluster))
    # A store knows a job by its name, and a shell often lacks the service's other variables.
    relevant = config.job_variables if store is None else config.job_name_variables
    variables = _drop_secrets((name, environ.get(name, "")) for name in relevant)
    of_path = _make_name(common, os.path.realpath(path), variables)
    if not config.jobs:
        return DaemonNames([of_path])
    files = sorted(map(os.path.realpath, config.file_keys))
    if store is None:
        # Without a store, a copy of the files is an independent daemon.
        of_jobs = _make_name(common, config.job_set_id, files, variables)
        return DaemonNames([of_path, of_jobs], command_variables=_select_command_variables(config.jobs, environ))
    by_key = _identify_jobs(config.jobs, node)
    # Beyond the limits, every daemon picks the lowest keys. Two daemons that share most jobs still share a name.
    keys = sorted(by_key)[:MAX_JOBS_IN_DIRECTORY]
    jobs = {_make_name(common, key): by_key[key] for key in keys[:MAX_JOBS_ON_MACHINE]}
    # The same files count also if no job has a name of its own, as when all are `@manual`.
    of_files = _make_name(files, sorted(job.name for job in config.jobs))
    on_machine = [*jobs, of_path, _make_name(common, of_files)]
    directory = store.get("path")
    if not isinstance(directory, str):
        return DaemonNames(on_machine, jobs=jobs)
    # Each container can mount the directory at another path.
    place = (node, store | {"path": None})
    return DaemonNames(on_machine, directory, [_make_name(place, key) for key in (*keys, of_files)], jobs=jobs)


def name_copy_owner(config: Config, hostname: str) -> str:
    """Return a hash of the node's name and of the places of its stores. A new password does not change it."""
    store = None if config.state is None else _select_keys(config.state.section)
    return _make_name(config.name_node(hostname), store, _locate_election(config.cluster))


def hash_variables(config: Config, environ: Mapping[str, str]) -> str:
    """Return a hash of the variables that tell two daemons with the same files apart. Secrets are left out."""
    of_settings = {name: environ.get(name, "") for name in config.job_variables}
    return _make_name(_drop_secrets((of_settings | _select_command_variables(config.jobs, environ)).items()))


def _identify_jobs(jobs: Iterable[Job], node: str) -> dict[str, str]:
    """Return the name of each job that runs on this node, by a hash that is equal for the same job of another daemon.

    A store knows a job by its name. The name of a crontab's line can be its number, so its command counts instead.
    """
    found = {}
    for job in jobs:
        if not (job.options.enabled and job.options.runs_on(node)):
            continue
        if job.schedule.manual:
            continue  # Only the daemon that is asked starts it, so it cannot run twice.
        if is_named_by_line(job):
            file = job.name.rpartition(":")[0]
            found[_make_name(file, job.command)] = job.name
        else:
            found[_make_name(job.name)] = job.name
    return found


def _select_command_variables(jobs: Iterable[Job], environ: Mapping[str, str]) -> dict[str, str]:
    """Return the daemon's variables that a local command names. Its shell expands them, and not the loader."""
    named: set[str] = set()
    for job in jobs:
        if job.runner is None and job.options.inherits_environment:
            text = job.command if isinstance(job.command, str) else " ".join(job.command)
            named.update(_SHELL_VARIABLE.findall(text))
    return {name: environ[name] for name in named & environ.keys() if not _SESSION_VARIABLE.fullmatch(name)}


def _drop_secrets(variables: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the variables that are no secrets. A URL stays without its login, because it may name a database."""
    public = {}
    for name, value in variables:
        redacted = redact_urls(value)
        had_login = "***@" in redacted
        if had_login or not is_secret_variable(name, redacted):
            public[name] = redacted
    return public


def _locate_store(state: StateConfig | None) -> dict[str, Json] | None:
    """Return the settings that say where the state is, or None if no other daemon can share it.

    The default store tells no daemons apart: a copy that a person starts beside the service lacks its variable.
    """
    if state is None or state.is_default or state.backend.name == "memory":
        return None
    section = dict(state.section)
    if isinstance(path := section.get("path"), str):
        section["path"] = os.path.realpath(path)
    return _select_keys(section)


def _locate_election(cluster: ClusterConfig | None) -> Json:
    """Return the settings that tell two clusters apart which have no state store."""
    return None if cluster is None else _select_place(cluster.section.get(cluster.backend.name))


def _select_keys(section: Mapping[str, Json]) -> dict[str, Json]:
    return {key: _select_place(item) for key, item in section.items() if key not in _NOT_THE_PLACE}


def _select_place(value: Json) -> Json:
    if isinstance(value, Mapping):
        return _select_keys(value)
    if isinstance(value, list | tuple):
        return [_select_place(item) for item in value]
    return _URL_PASSWORD.sub(r"\1", value) if isinstance(value, str) else value


def _make_name(*parts: object) -> str:
    return f"cronstable-{hashlib.sha256(dump_canonical(parts).encode()).hexdigest()[:16]}"
