"""Says which of the servers in ``importedFrom`` this machine is."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from types import MappingProxyType

from cronstable.model.job import Job, JobOptions


def find_own_host(jobs: Iterable[Job], hostname: str, read_former: Callable[[], Sequence[str]]) -> str | None:
    """Return the ``importedFrom.host`` of this machine's jobs, or None. The host name wins over a former one."""
    hosts = {job.options.imported_from.get("host") for job in jobs} - {None}
    if not hosts:
        return None
    if hostname in hosts:
        return hostname
    return next((name for name in read_former() if name in hosts), None)


def follow_hostname(options: JobOptions, *, node: str, hostname: str) -> JobOptions:
    """Return the options for a renamed server that keeps its former name as ``node``.

    The ``onNodes`` of a job that was not imported goes on to select by the present ``hostname``.
    """
    if options.imported_from or options.runs_on(node) == options.runs_on(hostname):
        return options
    nodes = [node] if options.runs_on(hostname) else [f"the host {name}" for name in options.on_nodes]
    return replace(options, raw=MappingProxyType({**options.raw, "onNodes": [*nodes]}))
