"""Runs odd crontabs under a real cron and after the import. Each line does the same, or has stayed with cron.

``CRONSTABLE_SEEDS=10-30`` selects other seeds for the large samples, and ``-s`` shows how many lines have moved.
"""

import re
from collections import Counter
from dataclasses import asdict
from datetime import datetime, timedelta

import pytest

from tests.packaging.cron_server import BUSYBOX, CRONIE, DEBIAN, open_server
from tests.packaging.drawn_crontabs import Crontab, draw_crontabs
from tests.seeded.excused import choose_seeds

pytestmark = pytest.mark.integration

MARK = b"#moved-to-cronstable "
NOTE = re.compile(rb"(?m)^# \[cronstable\] .*\n")
CRONS = [DEBIAN, BUSYBOX, CRONIE]
SAMPLES = [
    *(pytest.param(cron, 0, 15, id=f"{cron.name}-small") for cron in (DEBIAN, BUSYBOX)),
    *(
        pytest.param(cron, seed, 100, id=f"{cron.name}-{seed}", marks=pytest.mark.release)
        for cron in CRONS
        for seed in choose_seeds([1, 2])
    ),
]
LEAST_MOVED = 1 / 3
"""The share of cron's runs that the daemon must take over."""

PLAIN_SCHEDULES = [
    *("0 12 * * mon-fri", "0 12 * * SUN", "0 12 * * 1,3", "0 12 1,15 * *", "0 12 31 * *", "0 12 1 feb *"),
    *("0 */5 1 * *", "0 1-23/7 1 * *", "0 02 1 * *", "*/45 12 1 * *", "10-50/20 12 1 * *"),
]
"""These must move from each cron."""
ODD_SCHEDULES = [
    *(f"0 12 * * {days}" for days in ("7", "sat-sun", "6-0", "6-7", "0-7", "fri-mon", "5-1", "sunday")),
    *(f"0 12 * * {days}" for days in ("*/2", "*/3", "1-7/2", "1/2", "mon,7", "1#2", "5L", "8")),
    *(f"0 12 {days} * *" for days in ("*/2", "*/10", "1-31/2", "28-3", "2/7", "0", "L", "?")),
    *(f"0 12 {days}" for days in ("1-7 * mon", "*/2 * mon", "1 * */2", "*/2 * */2", "1-31 * mon", "1 * 0-6")),
    *(f"0 12 {days}" for days in ("*,1 * mon", "1,* * mon", "*/1 * mon", "1 * */1")),
    *(f"0 12 1 {months} *" for months in ("*/2", "dec-feb", "2-12/2", "february")),
    *(f"0 {hours} 1 * *" for hours in ("22-2", "22-2/2", "3/6", "24", "2-2")),
    *(f"{minutes} 12 1 * *" for minutes in ("*/60", "*/90", "*/0", "50-10", "15/15", "1,", "60")),
]
START = datetime(2030, 1, 27)
MINUTES = sorted(
    {
        *(START + timedelta(days=days, hours=12) for days in range(36)),
        *(datetime(2030, 2, 1, hour) for hour in range(24)),
        *(datetime(2030, 2, 1, 12, minute) for minute in (1, 10, 15, 30, 45, 50, 59)),
    }
)
"""Noon of five weeks in three months, the hours of one day, and some minutes of one hour."""


@pytest.mark.parametrize(("cron", "seed", "count"), SAMPLES)
def test_each_line_does_the_same_or_stays(tmp_path, cron, seed, count):
    crontabs = draw_crontabs(seed, count, times=cron.times, with_system=cron.has_system_crontabs)
    with open_server(tmp_path, cron, crontabs) as server:
        files = server.read_crontabs()
        before = server.run_cron()
        server.leave_cron()
        switched = {path: content for path, (content, *_) in server.read_crontabs().items()}
        stayed, moved = server.run_cron(), server.run_daemon()
        server.return_to_cron()
        returned = server.read_crontabs()

    summary = f"{cron.name}, seed {seed}: cron ran {len(before)} lines; {len(moved)} moved, and {len(stayed)} stayed"
    print(summary)
    problems = [*compare_runs(server.crontabs, switched, before, stayed, moved)]
    for path, (content, *_) in files.items():
        if NOTE.sub(b"", switched[path]).replace(MARK, b"") != content:
            problems.append(f"the switch has made {switched[path]!r} of {path}: {content!r}")
        if returned[path] != files[path]:
            problems.append(f"the way back has made {returned[path]!r} of {path}: {files[path]!r}")
    if problems:
        pytest.fail("\n\n".join([summary, *problems]), pytrace=False)
    assert len(before) >= count, summary
    assert len(moved) >= LEAST_MOVED * len(before), summary


@pytest.mark.release
@pytest.mark.parametrize("cron", CRONS, ids=lambda cron: cron.name)
def test_each_schedule_is_due_at_the_same_times_or_stays(tmp_path, cron):
    schedules = {f"user{number}": schedule for number, schedule in enumerate(PLAIN_SCHEDULES + ODD_SCHEDULES)}
    crontabs = [Crontab(user, False, f"{schedule} /run/show {user}\n".encode()) for user, schedule in schedules.items()]
    with open_server(tmp_path, cron, crontabs) as server:
        runs = [(run.user, minute) for minute in MINUTES for run in server.run_cron_at(minute)]
        server.leave_cron()
        marked = {server.crontabs[path].user for path, (text, *_) in server.read_crontabs().items() if MARK in text}
        due = {job["command"].split()[-1]: server.list_next(job["name"], START, 200) for job in server.read_jobs()}

    print(f"{cron.name}: {len(due)} schedules moved, and {len(schedules) - len(due)} stayed")
    assert marked == set(due)
    problems = []
    for user, times in due.items():
        by_cron, by_daemon = {minute for name, minute in runs if name == user}, set(times) & set(MINUTES)
        if by_cron != by_daemon:
            problems.append(
                f"{schedules[user]}\n  only cron: {format_times(by_cron - by_daemon)}"
                f"\n  only the daemon: {format_times(by_daemon - by_cron)}"
            )
    if problems:
        pytest.fail("\n".join([cron.name, *problems]), pytrace=False)
    assert set(PLAIN_SCHEDULES) <= {schedules[user] for user, _ in runs if user in due}


@pytest.mark.parametrize(
    "cron",
    [DEBIAN, *(pytest.param(each, marks=pytest.mark.release) for each in (BUSYBOX, CRONIE))],
    ids=lambda cron: cron.name,
)
def test_a_line_is_left_only_to_a_running_cron(tmp_path, cron):
    crontabs = [Crontab("ann", False, b"* * * * * /run/show\n"), Crontab("bob", False, b"@reboot /run/show\n")]
    with open_server(tmp_path, cron, crontabs) as server:
        server.leave_cron()
        server.return_to_cron()
        assert server.list_left_to_cron(is_running=True) == ["ann"]
        assert server.list_left_to_cron(is_running=False) == []


def compare_runs(crontabs, switched, before, stayed, moved):
    """Yield a text for each user whose runs after the switch, by cron and the daemon together, are not those before."""
    lost, new = Counter(before) - Counter(stayed + moved), Counter(stayed + moved) - Counter(before)
    for user in sorted({run.user for run in lost + new}):
        lines = []
        for path in (path for path, crontab in crontabs.items() if crontab.user == user):
            lines += [f"{path} after the switch:", *(f"    {line!r}" for line in switched[path].split(b"\n"))]
        runs = [("before, by cron", run) for run in lost.elements() if run.user == user]
        runs += [(f"after, by {'the daemon' if run in moved else 'cron'}", run) for run in new if run.user == user]
        yield "\n".join([*lines, *describe_runs(runs)])


def describe_runs(runs):
    """Yield a line for each labelled run, with its command and whatever not all of these runs have in common."""
    facts = [{*run.variables, *run.ids} | set(format_fields(run)) for _, run in runs]
    common = set.intersection(*facts)
    for (label, run), own in sorted(zip(runs, facts, strict=True), key=lambda pair: pair[0][1].command.strip()):
        yield f"  {label}: {run.command!r} {' '.join(sorted(map(str, own - common)))}"


def format_fields(run):
    return [f"{name}={value!r}" for name, value in asdict(run).items() if name not in ("command", "ids", "variables")]


def format_times(times):
    return ", ".join(f"{time:%a %d %b %H:%M}" for time in sorted(times)) or "none"
