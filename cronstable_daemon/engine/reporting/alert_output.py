"""Reads the error of an earlier run for a reminder. A stored alert and the history have no output."""

from contextlib import suppress
from dataclasses import replace
from typing import Final

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.job import Job, only_shows_stdout
from cronstable.model.output import shorten_output
from cronstable.model.runs import Outcome, RunRecord
from cronstable.plugin.contract.cluster_runs import read_last_output
from cronstable.plugin.contract.host import Host

READ_TIMEOUT: Final[Seconds] = 40.0
"""An idle node can take half a minute to answer."""


async def add_output(host: Host, job: Job, record: RunRecord) -> RunRecord:
    """Return a failed run with the end of its output, if a node or a store still has it."""
    is_failed_run = record.outcome is Outcome.FAILURE and bool(record.key.run_id)  # A breach has no run.
    is_wanted = is_failed_run and record.stdout is None and record.stderr is None
    if not is_wanted or (logs := host.snapshot().run_logs) is None:
        return record
    with anyio.move_on_after(READ_TIMEOUT), suppress(OSError):
        log = await logs.open(record.key.job, record.key.run_id, record.node)
        stdout, stderr = await read_last_output(log)
        if only_shows_stdout(job.options):
            stdout = None  # The row has the error line.
        return shorten_output(replace(record, stdout=stdout, stderr=stderr))
    return record
