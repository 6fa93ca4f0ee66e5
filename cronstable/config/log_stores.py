"""Finds the log store of a configuration, and lets the jobs capture stdout for it."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from cronstable.model.job import Job, JobOptions
from cronstable.plugin.descriptors import LogStoreBackend
from cronstable.plugin.manager import Plugins, Provided


def list_log_stores(plugins: Plugins, sections: Collection[str]) -> list[Provided[LogStoreBackend]]:
    """Return the log stores that ``sections`` configure. A valid configuration has at most one."""
    return [provided for provided in plugins.log_stores.values() if provided.descriptor.section in sections]


def capture_stdout(jobs: Iterable[Job]) -> list[Job]:
    """Return a capturing copy of each job that has no ``captureStdout``. Jobs that share their options still do."""
    implied = [job for job in jobs if job.options.is_stdout_implied]
    shared: dict[int, JobOptions] = {id(job.options): job.options for job in implied}
    copies = {key: replace(options, capture_stdout=True) for key, options in shared.items()}
    return [replace(job, options=copies[id(job.options)]) for job in implied]
