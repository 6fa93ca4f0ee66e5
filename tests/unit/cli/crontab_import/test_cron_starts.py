"""A time is left to cron only if cron certainly starts the line. ``packaging/test_like_cron.py`` has real crons."""

import os
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from cronstable_daemon.system_cron import accounts, processes, starts
from cronstable_daemon.system_cron.duplicates import find_duplicates
from cronstable_daemon.system_cron.processes import CronProcess
from tests.unit.cli.crontab_import.machines import ALPINE, CRONIE, DEBIAN, SPOOL, as_root

pytestmark = as_root
ROOT = f"{SPOOL}/root"
LINE = "* * * * * /pay\n"
SYSTEMS = {"debian": DEBIAN, "cronie": CRONIE, "busybox": ALPINE}


@pytest.fixture
def at():
    """A minute that comes after each write of the test."""
    return int(time.time()) // 60 * 60 + 600


@pytest.fixture
def is_started(server, monkeypatch, at):
    def check(text, system=DEBIAN, *, then=lambda: None, at=at, **process):
        jobs = server.import_into(system | {ROOT: LINE}).jobs.values()
        server.write({ROOT: text})
        os.utime(server.root / SPOOL)
        then()
        cron = CronProcess(**{"root": str(server.root), "started_at": 0, "zone": None, **process})
        monkeypatch.setattr(starts, "list_cron_processes", lambda now: [cron])
        duplicates = find_duplicates(jobs, server.machine, "web1")
        assert duplicates
        return bool(starts.select_started(duplicates, server.machine, at, at))

    return check


@pytest.mark.parametrize("system", SYSTEMS)
@pytest.mark.parametrize("text", [LINE, f"#Ansible: pay\n{LINE}", "*/1 * * * * /pay >/dev/null\n"])
def test_a_line_that_is_back_is_started(is_started, system, text):
    assert is_started(text, SYSTEMS[system])


@pytest.mark.parametrize(
    ("system", "text"),
    [
        ("debian", LINE.strip()),
        ("debian", f"61 * * * * /bad\n{LINE}"),
        ("debian", "@reboot /pay\n"),
        ("debian", "0 0 30 2 * /pay\n"),
        ("cronie", f"#Ansible: pay\n{LINE.strip()}"),
        ("cronie", "# old\n" * 5500 + LINE),
        ("cronie", f"HOME=/nowhere\n{LINE}"),
        ("busybox", "* * * * 0-7 /pay\n"),
    ],
    ids=lambda value: value[:20],
)
def test_a_line_that_cron_may_refuse_is_not(is_started, system, text):
    assert not is_started(text, SYSTEMS[system])


def test_a_file_with_a_wrong_mode_is_not(is_started, server):
    assert not is_started(LINE, then=lambda: (server.root / ROOT).chmod(0o644))


def test_an_account_that_pam_refuses_is_not(is_started, monkeypatch):
    assert not is_started(LINE, then=lambda: monkeypatch.setattr(accounts, "is_refused_by_pam", lambda *_: True))


def test_the_cron_of_a_container_does_not_count(is_started, server):
    server.write({f"container/{ROOT}": LINE})
    assert not is_started(LINE, root=f"{server.root}/container")


def test_a_cron_that_has_started_too_late_does_not_count(is_started, at):
    assert not is_started(LINE, started_at=at + 0.5)


def test_a_line_that_has_come_too_late_is_not(is_started, at):
    assert not is_started(LINE, CRONIE, at=at - 660)


@pytest.mark.parametrize(
    ("zone", "hours", "expected"), [(None, 0, True), ("Asia/Tokyo", 0, False), ("Asia/Tokyo", 9, True)]
)
def test_crons_own_zone_decides(is_started, at, zone, hours, expected):
    hour = (datetime.fromtimestamp(at, UTC).hour + hours) % 24
    assert is_started(f"* {hour} * * * /pay\n", zone=zone) == expected


@pytest.mark.parametrize(
    ("system", "later", "is_restarted", "expected"),
    [
        ("debian", 7200, False, False),
        ("debian", 0, True, True),
        ("cronie", 0, False, True),
        ("busybox", 0, False, False),
        ("busybox", 7200, False, True),
    ],
)
def test_an_edit_in_place_counts_once_cron_has_read_it(is_started, server, at, system, later, is_restarted, expected):
    def hide_edit():
        os.utime(server.root / SPOOL, (0, 0))

    started_at = at - 1 if is_restarted else 0
    assert is_started(LINE, SYSTEMS[system], then=hide_edit, at=at + later, started_at=started_at) == expected


def test_the_start_of_cron_does_not_depend_on_the_uptime_of_a_container(monkeypatch):
    monkeypatch.setattr(processes, "_is_cron", lambda folder: folder.name == str(os.getpid()))
    (on_host,) = processes.list_cron_processes(time.time())
    monkeypatch.setattr(Path, "read_text", lambda path: "0.01 0.00\n")  # /proc/uptime, as lxcfs shows it
    (in_container,) = processes.list_cron_processes(time.time())
    assert in_container.started_at == pytest.approx(on_host.started_at, abs=5)
    assert in_container.started_at <= os.stat("/proc/self").st_ctime + 5
