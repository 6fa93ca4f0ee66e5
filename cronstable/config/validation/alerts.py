"""Names the jobs whose failures reach nobody, if other jobs have an alert."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.report_sections import parse_notifier_settings
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.printable import format_names
from cronstable.plugin.manager import Plugins

_FAILURE_HOOKS: Final = ("alert", "onFailure", "onPermanentFailure")
_NAMES_SHOWN: Final = 10
_HINT: Final = "give `sharedDefaults` an `alert` with an address, or write `alert: {enabled: false}` in the job"


def check_alerts(job_set: JobCollector, plugins: Plugins) -> None:
    """Report one advisory for each file with such jobs."""
    enabled = [job for job in job_set.jobs if job.options.enabled]
    distinct = {id(job.options.raw): job.options for job in enabled}  # Most jobs share their keys with others.
    # A crontab's MAILTO is meant for its own lines, so it does not show that all jobs should have an alert.
    written = (options.raw.get("alert") for options in distinct.values() if not options.is_alert_implied)
    if not any(has_recipient(alert, plugins) for alert in written):
        return
    covered = {key for key, options in distinct.items() if _is_covered(options, plugins)}
    unreported = defaultdict[str, list[Job]](list)
    for job in enabled:
        if id(job.options.raw) not in covered:
            file = job.source.rpartition(":")[0]
            unreported[file].append(job)
    for jobs in unreported.values():
        names = format_names([job.name for job in jobs], _NAMES_SHOWN)
        message = f"other jobs have an alert, but nobody is told of a failure of {names}"
        job_set.report_at(jobs[0].name, Problem((), message, Severity.ADVISORY, hint=_HINT), "cronstable")


def _is_covered(options: JobOptions, plugins: Plugins) -> bool:
    """Return True if a failure is reported, a monitoring service gets check-ins, or the alert is off on purpose."""
    alert = options.raw.get("alert")
    if isinstance(alert, Mapping) and alert.get("enabled") is False:
        return True
    if options.raw.get("monitor"):
        return True
    return any(has_recipient(options.raw.get(key), plugins) for key in _FAILURE_HOOKS)


def has_recipient(hook: Json, plugins: Plugins, *, if_invalid: bool = True) -> bool:
    """Return True if one of the hook's reporters is on. ``if_invalid`` counts for one that cannot be parsed."""
    if not isinstance(hook, Mapping) or hook.get("enabled") is False:
        return False
    reporters = hook.get("report")
    if not isinstance(reporters, Mapping):
        return False
    return any(_is_on(name, section, plugins, if_invalid=if_invalid) for name, section in reporters.items())


def _is_on(name: str, section: Json, plugins: Plugins, *, if_invalid: bool) -> bool:
    if name not in plugins.notifiers or not isinstance(section, Mapping):
        return False
    try:
        return parse_notifier_settings(plugins.notifiers[name].descriptor, section) is not None
    except Exception:  # noqa: BLE001 - the check of the section has reported it, or has skipped it offline
        return if_invalid
