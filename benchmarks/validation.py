"""The scenarios ``validate`` and ``calendars`` of ``make bench``: the cost of checking a file in a new process."""

import os
import subprocess
import threading
import time
from datetime import date, timedelta
from pathlib import Path

from harness import Case, MeasurementFailed, create_directory, describe_exit, write_config

COLUMNS = ("Time (s)", "CPU (s)")
CALENDARS = {
    "dates": {"dates": [str(date.today() + timedelta(days=7 * week)) for week in range(500)]},
    "holidays": {"holidays": {"country": "DE", "subdivision": "BY"}},
    "ical": {"ical": "freeze.ics"},
}
CALENDAR_COLUMNS = ("CPU without a calendar (s)", *(f"With `{kind}` (times)" for kind in CALENDARS))


def measure(case: Case) -> tuple[float, ...]:
    """Validate a file once, and return the figures of ``COLUMNS``."""
    with create_directory() as directory:
        write_config(directory / "jobs.yaml", {}, [], case.jobs)
        return _validate(case, directory / "jobs.yaml")


def measure_calendars(case: Case) -> tuple[float, ...]:
    """Validate the same jobs without a calendar and with each kind, and return the figures of ``CALENDAR_COLUMNS``."""
    with create_directory() as directory:
        config, ratios = directory / "jobs.yaml", []
        (directory / "freeze.ics").write_text(_format_events())
        write_config(config, {}, [], case.jobs)
        _, plain = _validate(case, config)
        for calendar in CALENDARS.values():
            write_config(config, {"calendars": {"shared": calendar}}, [], case.jobs)
            config.write_text(config.read_text().replace("    schedule:", "    except: [shared]\n    schedule:"))
            ratios.append(_validate(case, config)[1] / plain)
    return plain, *ratios


def _format_events() -> str:
    """Return a calendar with 200 single events, and an endless weekly, monthly and yearly one."""
    events = []
    for i, rule in enumerate(["WEEKLY", "MONTHLY", "YEARLY", *[""] * 200]):
        day = f"TZID=Europe/Berlin:{date.today() + timedelta(days=3 * i):%Y%m%d}"
        lines = [f"UID:{i}", f"SUMMARY:Freeze {i}", f"DTSTART;{day}T180000", f"DTEND;{day}T220000"]
        events += ["BEGIN:VEVENT", *lines, *([f"RRULE:FREQ={rule}"] if rule else []), "END:VEVENT"]
    return "\r\n".join(["BEGIN:VCALENDAR", "VERSION:2.0", *events, "END:VCALENDAR", ""])


def _validate(case: Case, config: Path) -> tuple[float, float]:
    command, log, started = [case.program, "-v", "-c", str(config)], config.with_name("log"), time.monotonic()
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        timer = threading.Timer(case.timeout, process.kill)
        timer.start()
        try:
            _, status, usage = os.wait4(process.pid, 0)
        finally:
            timer.cancel()
    elapsed = time.monotonic() - started
    if elapsed >= case.timeout:
        raise MeasurementFailed(f"no result within {case.timeout:g} s")
    if status:
        raise MeasurementFailed(describe_exit(os.waitstatus_to_exitcode(status), log))
    return elapsed, usage.ru_utime + usage.ru_stime
