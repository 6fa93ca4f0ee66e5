"""The section ``maintenance``: which jobs a window covers, its time zone, and its findings."""

import json
from functools import partial

import pytest

from cronstable.config import load
from cronstable_daemon.loading.keep_going import TolerantLoader
from tests.daemons import DUE, get_plugins

WINDOW = {"name": "db", "schedule": "0 6 * * sun", "for": "2h"}
LEASE = {"backend": "filesystem", "filesystem": {"path": "/srv/lease"}}


def job(name, **keys):
    return {"name": name, "command": name, **({} if "after" in keys else {"schedule": "@daily"}), **keys}


def make_loader(directory, **files):
    for name, document in files.items():
        (directory / f"{name}.yaml").write_text(json.dumps(document, indent=1))
    keys = {"environ": {}, "hostname": "a", "now": DUE, "locate_store": lambda _: str(directory / "state")}
    return partial(load, str(directory), plugins=get_plugins(), **keys)


def load_files(directory, **files):
    return make_loader(directory, **files)()


@pytest.mark.parametrize(
    ("keys", "covered"),
    [
        ({}, "own child handler"),
        ({"jobs": ["*"]}, "own child handler tagged other"),
        ({"jobs": ["ch?ld"]}, "child handler"),
        ({"tags": ["billing"], "jobs": ["oth*"]}, "tagged other"),
    ],
)
def test_a_window_covers_its_jobs_and_their_descendants(tmp_path, keys, covered):
    handler = job("handler", after=[{"job": "child", "when": "failure"}])
    others = [job("child", after="own"), handler, job("tagged", tags=["billing"]), job("other")]
    plain = load_files(tmp_path, a={"jobs": [job("own")]}, b={"jobs": others}).config
    config = load_files(tmp_path, a={"jobs": [job("own")], "maintenance": [WINDOW | keys]}).config
    assert [each.name for each in config.jobs if each.windows] == covered.split()
    assert bool(config.site_windows) == (keys == {"jobs": ["*"]})
    assert (config.job_set_id, config.jobs) == (plain.job_set_id, plain.jobs)


@pytest.mark.parametrize(
    ("keys", "file", "zone"),
    [
        ({}, {}, "UTC"),
        ({}, {"sharedDefaults": {"timezone": "Asia/Tokyo"}}, "Asia/Tokyo"),
        ({}, {"jobs": [job("a", timezone="Asia/Tokyo")]}, "Asia/Tokyo"),
        ({}, {"defaults": {"timezone": "Asia/Tokyo"}, "jobs": [job("a"), job("b", timezone="UTC")]}, "Asia/Tokyo"),
        ({"timezone": "Europe/Berlin"}, {"jobs": [job("a", timezone="Asia/Tokyo")]}, "Europe/Berlin"),
    ],
)
def test_the_time_zone_is_that_of_the_files_jobs(tmp_path, keys, file, zone):
    windows = [WINDOW | {"jobs": ["*"]} | keys]
    (window,) = load_files(tmp_path, a={**file, "maintenance": windows}, b={"jobs": [job("z")]}).config.windows
    assert str(window.schedule.zone) == zone


@pytest.mark.parametrize(("others", "advisories"), [([], 0), ([job("a", timezone="UTC")], 1)])
def test_a_window_in_its_own_file_has_the_zone_of_its_jobs(tmp_path, others, advisories):
    jobs = {"defaults": {"timezone": "Asia/Tokyo"}, "jobs": [*others, job("b"), job("c")]}
    result = load_files(tmp_path, a={"maintenance": [WINDOW | {"jobs": ["*"]}]}, b=jobs)
    assert [str(window.schedule.zone) for window in result.config.windows] == ["Asia/Tokyo"]
    assert sum("several time zones" in each.message for each in result.findings) == advisories


HALVES = [WINDOW | {"name": name, "schedule": f"0 {hour} * * *", "for": "12h"} for name, hour in (("a", 0), ("b", 12))]
FINDINGS = {
    "no length": ([{"name": "db", "schedule": "@daily"}], {}, "error", "for"),
    "a wrong length": ([WINDOW | {"for": "soon"}], {}, "error", "length"),
    "no mapping": (["db"], {}, "error", "mapping"),
    "a wrong schedule": ([WINDOW | {"schedule": "0 25 * * *"}], {}, "error", "hour"),
    "no times": ([WINDOW | {"schedule": "@reboot"}], {}, "error", "cannot begin at @reboot"),
    "a wrong zone": ([WINDOW | {"timezone": "Berlin"}], {}, "error", "unknown timezone"),
    "two zones": ([WINDOW], {"jobs": [job("a"), job("b", timezone="Asia/Tokyo")]}, "error", "several time zones"),
    "one name twice": ([WINDOW, WINDOW], {}, "error", "another window"),
    "no jobs": ([WINDOW], {"jobs": []}, "error", "covers no job"),
    "a wrong pattern": ([WINDOW | {"jobs": ["b*"]}], {}, "advisory", "no job matches"),
    "a wrong tag": ([WINDOW | {"tags": ["db"]}], {}, "advisory", "no job has the tag"),
    "over": ([WINDOW | {"schedule": {"at": "2020-01-01"}}], {}, "note", "in the past"),
    "endless": ([WINDOW | {"for": "7d"}], {}, "error", "no free time"),
    "endless but for one hour": (
        [WINDOW | {"schedule": "@daily", "for": "24h", "timezone": "Europe/Berlin"}],
        {},
        "error",
        "no free time",
    ),
    "endless together": (HALVES, {}, "error", "together leave the job `a` no free time"),
    "no shared store": ([WINDOW], {"cluster": LEASE}, "error", "needs a shared state store"),
}


@pytest.mark.parametrize(("windows", "file", "severity", "text"), FINDINGS.values(), ids=FINDINGS)
def test_a_mistake_is_found_at_its_key(tmp_path, windows, file, severity, text):
    result = load_files(tmp_path, a={"jobs": [job("a")], **file, "maintenance": windows})
    (finding,) = (each for each in result.findings if each.path[:1] == ("maintenance",))
    assert (finding.severity, finding.file) == (severity, str(tmp_path / "a.yaml"))
    assert finding.line > 1
    assert text in f"{finding.message} {finding.hint}"


def test_a_window_that_only_mutes_needs_no_store_and_an_open_one_gets_no_note(tmp_path):
    window = WINDOW | {"pause": False, "schedule": {"at": "2027-01-15T07:00"}}
    result = load_files(tmp_path, a={"cluster": LEASE, "jobs": [job("a")], "maintenance": [window]})
    assert result.config.jobs[0].windows.find_span(DUE) is not None
    assert [each for each in result.findings if each.path[:1] == ("maintenance",)] == []


@pytest.mark.parametrize(
    ("keys", "is_started"), [({"timezone": "Asia/Tokyo", "jobs": ["*"]}, True), ({"jobs": ["*"]}, False)]
)
def test_keep_going_keeps_the_window_of_a_broken_file_if_its_zone_is_known(tmp_path, keys, is_started):
    broken = {"defaults": {"timezone": "Asia/Tokyo"}, "jobs": [job("a", shedule="x")], "maintenance": [WINDOW | keys]}
    config = TolerantLoader(make_loader(tmp_path, a=broken, b={"jobs": [job("b")]}), get_plugins())().config
    assert (config and [bool(each.windows) for each in config.jobs]) == ([True] if is_started else None)
