"""GET /jobs/{name}/resources: the CPU and memory samples of active and finished runs."""

from collections.abc import Sequence
from typing import Final

from cronstable.api import HostSnapshot, Job, Resources, RunRecord
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.runs import describe_run, sum_resources
from cronstable_daemon.http_api.runs import RunJson
from cronstable_daemon.http_api.trends import ResourcesJson

_DEFAULT_SAMPLE_INTERVAL: Final = 1.0


def describe_resources(snapshot: HostSnapshot, job: Job, records: Sequence[RunRecord]) -> ResourcesJson:
    """Return the resource samples of the job's active runs and of ``records``, newest record first."""
    setting = job.options.raw.get("monitorResources", False)
    detailed = setting if isinstance(setting, dict) else {}
    monitored = job.runner is None and bool(setting) and detailed.get("enabled", True) is True
    interval = detailed.get("interval", _DEFAULT_SAMPLE_INTERVAL)
    finished = [_describe_sampled_run(record) for record in reversed(records) if record.resources is not None]
    document: ResourcesJson = {
        "name": job.name,
        "monitored": monitored,
        "interval": interval if monitored and isinstance(interval, int | float) else None,
        "live": [],
        "runs": finished,
    }
    for run in snapshot.live.get(job.name, ()):
        if (used := snapshot.resources.get(run.key.run_id)) is not None:
            document["live"].append(
                {
                    "started_at": format_time(run.started_at),
                    "pid": run.pid,
                    "current": sum_resources([used]),
                    "series": _list_samples(used),
                }
            )
    return document


def _list_samples(used: Resources) -> list[list[float]]:
    return [[round(sample.at, 3), round(sample.cpu, 6), sample.rss] for sample in used.samples]


def _describe_sampled_run(record: RunRecord) -> RunJson:
    entry: RunJson = {**describe_run(record)}
    if entry["resources"] is not None and record.resources is not None:
        entry["resources"]["series"] = _list_samples(record.resources)
    return entry
