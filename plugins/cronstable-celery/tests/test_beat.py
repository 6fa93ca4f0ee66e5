"""``cronstable import celery-beat``."""

import random
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import click
import pytest
import yaml
from celery import Celery
from celery.schedules import crontab, schedule
from cronstable_celery.beat.command import import_beat
from cronstable_celery.beat.entries import Beat, convert_entry
from cronstable_celery.beat.schedules import Inexpressible, convert_schedule

from cronstable.api import parse_schedule

APP = """
from celery import Celery, signals
from celery.schedules import crontab

print("noise")
app = Celery("shop", broker="memory://:hunter2@", backend="file:///results", timezone="Europe/Berlin")
app.conf.beat_schedule = {
    "friday": {"task": "t", "schedule": crontab(0, 7, "fri", 13), "args": (1, "1", "${X}"), "options": {"queue": "q"}},
    "odd": {"task": "t", "schedule": 0.5},
    "broken": {"task": "t"},
    "removed": {"task": "t", "schedule": 60},
}

@app.task
def greet(name): pass

@app.on_after_finalize.connect
def add(sender, **kwargs):
    sender.add_periodic_task(10.0, greet.s("you"), expires=5, retry=True, link=greet.s())
    raise KeyError("hunter2")

@signals.beat_init.connect
def start(sender, **kwargs):
    greet.delay("at the start")
    del sender.scheduler.schedule["removed"]
    sender.scheduler.add(name="added", task="t", schedule=30, args=[2])
    sender.app.add_periodic_task(20, greet.s("late"), name="too late")
"""
HEADERS = {"celery_beat_task": True}


def clocked(at):
    return type("clocked", (), {"clocked_time": at})()


def load(job):
    return parse_schedule(job["schedule"], job_name="", zone=ZoneInfo(job["timezone"]))


def draw_column(rng, low, high):
    a, b, step = rng.randint(low, high), rng.randint(low, high), rng.randint(1, 7)
    return rng.choice(["*", "*", a, f"*/{step}", f"{a}-{b}", f"{a}-{b}/{step}", f"{a},*/{step}", [a, b]])


@pytest.mark.parametrize("zone", ["UTC", "Asia/Kathmandu", "Europe/Berlin"])
def test_a_crontab_is_due_when_celery_says_so(zone):
    rng, app = random.Random(zone), Celery(timezone=zone, set_as_current=False)
    for _ in range(100):
        when = crontab(*(draw_column(rng, *span) for span in ((0, 59), (0, 23), (0, 6), (1, 29), (1, 12))), app=app)
        ours, last = load(convert_schedule(when, zone)), rng.randrange(1_800_000_000, 1_900_000_000)
        for _ in range(5):
            now = datetime.fromtimestamp(last, ZoneInfo(zone))
            when.nowfun = lambda now=now: now
            due = last + when.remaining_estimate(now).total_seconds()
            last = ours.next_after(last)
            assert last == due, (when, now)


@pytest.mark.parametrize(
    "seconds", [1, 7, 15, 60, 300, 1800, 3600, 63 * 60, 8 * 3600, 86_400, 90_000, 172_800, 604_800, 1_209_600]
)
def test_an_interval_keeps_its_length_when_the_clocks_change(seconds):
    change = int(datetime(2027, 3, 28, 1, tzinfo=UTC).timestamp())
    for when in (seconds, float(seconds), timedelta(seconds=seconds), schedule(seconds, relative=True)):
        times = load(convert_schedule(when, "Europe/Berlin")).fires(change - 9 * seconds, change + 9 * seconds, 99)
        assert {later - earlier for earlier, later in pairwise(times)} == {seconds}


START, END = datetime(2030, 7, 1, 9, 10), datetime(2030, 7, 3, 7, tzinfo=UTC)


@pytest.mark.parametrize(
    ("keys", "first", "last", "count"),
    [
        ({"schedule": 63 * 60, "start_time": START, "expires": END}, "01 09:10", "03 08:25", 46),
        ({"schedule": 3600, "start_time": START.isoformat(), "expires": END}, "01 09:10", "03 08:10", 48),
        ({"schedule": crontab(0, 9), "start_time": START, "expires": END}, "02 09:00", "02 09:00", 1),
        ({"schedule": crontab(0, 9, "mon,tue", "2,3"), "start_time": START, "expires": END}, "02 09:00", "02 09:00", 1),
        ({"schedule": crontab(0, 9), "start_time": START, "one_off": True}, "02 09:00", "02 09:00", 1),
        ({"schedule": 60, "start_time": START, "one_off": True, "expires": datetime.max}, "01 09:10", "01 09:10", 1),
        ({"schedule": clocked(END), "one_off": True}, "03 09:00", "03 09:00", 1),
        ({"schedule": clocked(START), "start_time": END}, "03 09:00", "03 09:00", 1),
    ],
)
def test_an_entry_of_django_celery_beat_keeps_its_start_and_end(keys, first, last, count):
    job, _ = convert_entry("a", {"task": "t", **keys}, Beat("shop", "Europe/Berlin", {}, True))
    times = [
        f"{datetime.fromtimestamp(t, ZoneInfo('Europe/Berlin')):%Y-%m-%d %H:%M}" for t in load(job).fires(0, 2**32, 99)
    ]
    assert (times[0], times[-1], len(times)) == (f"2030-07-{first}", f"2030-07-{last}", count)


def test_an_interval_of_63_minutes_is_written_in_minutes():
    assert convert_schedule(timedelta(minutes=63), "Asia/Tokyo") == {"schedule": {"every": "63m"}, "timezone": "UTC"}


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"schedule": 0.5}, "every 0.5 s"),
        ({"schedule": 2.5}, "every 2.5 s"),
        ({"schedule": float("nan")}, "every nan s"),
        ({"schedule": float("inf")}, "every inf s"),
        ({"schedule": 10**30}, "every"),
        ({"schedule": "* * * * *"}, "type str"),
        ({"schedule": type("Holidays", (crontab,), {})()}, "type Holidays"),
        ({"schedule": crontab(nowfun=datetime.now)}, "nowfun"),
        ({"args": "one"}, "must be a list"),
        ({"args": [timedelta()]}, "args.0: has the type timedelta"),
        ({"kwargs": {"ids": {1: 2}}}, "kwargs.ids: has a key that is not text"),
        ({"options": {"task_id": "x"}}, "options.task_id"),
        ({"task": print}, "task: must be"),
        ({"one_off": True}, "add a `start_time`"),
        ({"start_time": "soon"}, "`start_time` must be a datetime"),
        ({"expires": 60}, "the date on which the entry ends"),
        ({"start_time": datetime(2030, 1, 2), "expires": datetime(2030, 1, 1)}, "before"),
        ({"schedule": clocked(datetime(2030, 1, 2)), "expires": datetime(2030, 1, 2)}, "expires before it is due"),
        ({"enabled": "no"}, "must be True or False"),
        ({"options": {"headers": "x", "expire_seconds": 5}}, "options.headers: must be a mapping"),
    ],
)
def test_an_entry_without_an_equivalent_says_why(keys, reason):
    with pytest.raises(Inexpressible, match=reason):
        convert_entry("name", {"task": "t", "schedule": 60, **keys}, Beat("shop", "UTC", {}, False))


@pytest.fixture
def import_source(tmp_path, monkeypatch, capsys):
    def run(source, module="beat_sample.py"):
        (tmp_path / "beat_sample.py").write_text(f"from celery.schedules import crontab\n{source}\n")
        assert import_beat.callback(module) == 0
        return yaml.safe_load(capsys.readouterr().out)["jobs"]

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path[:])
    yield run
    sys.modules.pop("beat_sample", None)


@pytest.mark.parametrize(
    ("source", "zone"),
    [
        ("beat_schedule", {"timezone": "UTC"}),
        ("enable_utc = False; beat_schedule", {"utc": False}),
        ("TIME_ZONE = 'Asia/Tokyo'; CELERY_BEAT_SCHEDULE", {"timezone": "Asia/Tokyo"}),
        ("CELERY_TIMEZONE = 'Asia/Tokyo'; CELERYBEAT_SCHEDULE", {"timezone": "Asia/Tokyo"}),
        ("from celery import Celery; app = 'web'; own = Celery(); own.conf.beat_schedule", {"timezone": "UTC"}),
    ],
)
def test_each_style_of_settings_is_read(import_source, source, zone):
    jobs = import_source(source + " = {'a': {'task': 't', 'schedule': crontab(30, 2, 'mon-fri')}}")
    section = {"app": "beat_sample", "task": "t", "options": {"headers": HEADERS}}
    assert jobs == [{"name": "a", "schedule": "30 2 * * 1-5", **zone, "celery": section, "captureStdout": True}]


@pytest.mark.parametrize(
    ("keys", "options", "note"),
    [
        ({"description": "Sales", "enabled": True, "one_off": False, "start_time": None}, {}, None),
        ({"options": {"expire_seconds": 50}}, {"expires": 50}, None),
        ({"options": {"expire_seconds": 0, "queue": None}}, {}, None),
        ({"options": {"expire_seconds": 50, "expires": 50}}, {"expires": 50}, None),
        ({"options": {"expire_seconds": 50, "expires": 9}}, {"expires": 50}, "`expires` is dropped"),
        ({"options": {"countdown": 9}}, {"countdown": 9}, "`countdown` takes effect"),
        ({"options": {"task_id": "x"}}, {}, "`task_id` is dropped"),
        ({"queue": "mail"}, {}, "reads it only in `options`"),
    ],
)
def test_an_entry_of_django_celery_beat_keeps_its_meaning_or_gets_a_note(keys, options, note):
    job, notes = convert_entry("a", {"task": "t", "schedule": 60, **keys}, Beat("shop", "UTC", {}, True))
    options = {**options, "headers": {"periodic_task_name": "a"}}
    assert job["celery"] == {"app": "shop", "task": "t", "options": options}
    assert "enabled" not in job
    assert [note in line for line in notes] == ([True] if note else [])


@pytest.mark.parametrize(
    ("sign", "keys"),
    [
        ("CELERY_BEAT_SCHEDULER = 'django_celery_beat.schedulers:DatabaseScheduler'", {}),
        ("INSTALLED_APPS = ['django_celery_beat']", {}),
        ("", {"enabled": False}),
    ],
)
def test_django_celery_beat_is_recognised(import_source, sign, keys):
    entry = {"task": "t", "schedule": 60, "options": {"headers": {"own": 1}}, **keys}
    (job,) = import_source(f"{sign}\nCELERY_BEAT_SCHEDULE = {{'a': {entry}}}")
    assert job["celery"]["options"] == {"headers": {"own": 1, **HEADERS, "periodic_task_name": "a"}}
    assert job.get("enabled") == keys.get("enabled")


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("", "neither a Celery app nor"),
        ("crontab(61)", r"ValueError in .*beat_sample.py, line 2$"),
        ("def", r"SyntaxError in .*beat_sample.py, line 2$"),
        ("beat_schedule = [1]", "must be a dict"),
        ("beat_schedule = {}; timezone = 'Mars'", "`Mars` is unknown"),
        ("beat_schedule = {}; BROKER_URL = 'x'", "ImproperlyConfigured"),
    ],
)
def test_a_broken_module_gets_one_line(import_source, source, message):
    with pytest.raises(click.ClickException, match=message):
        import_source(source)


@pytest.mark.slow
def test_the_output_validates_without_importing_celery(tmp_path):
    def cronstable(*arguments, flags=()):
        command = [sys.executable, *flags, "-m", "cronstable", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)

    (tmp_path / "store").mkdir()
    (tmp_path / "store/celery.py").write_text(APP)
    imported = cronstable("import", "celery-beat", "store")
    assert list(yaml.safe_load(imported.stdout)) == ["jobs"]
    jobs = yaml.safe_load(imported.stdout)["jobs"]
    assert all(job["captureStdout"] for job in jobs)
    names = ["friday", "store.celery.greet('you')", "added", "too late", "celery.backend_cleanup"]
    assert [job["name"] for job in jobs] == names
    assert [job["name"] for job in jobs if job.get("enabled") is False] == ["too late"]
    section = {"app": "store", "task": "t", "options": {"headers": HEADERS}}
    assert jobs[0]["celery"] == {**section, "args": [1, "1", "$${X}"], "queue": "q"}
    assert (jobs[2]["schedule"], jobs[2]["celery"]) == ("*/30 * * * * * *", {**section, "args": [2]})
    assert imported.returncode == 1
    for remark in (
        "'odd' is left out",
        "'broken' is left out: it must be a dict with",
        "`retry` is dropped",
        "a signal handler raised KeyError",
        "'too late': it is disabled",
        "handler publishes 'store.celery.greet'",
    ):
        assert remark in imported.stderr
    assert "hunter2" not in imported.stdout + imported.stderr
    (tmp_path / "jobs.yaml").write_text(imported.stdout)
    checked = cronstable("-c", "jobs.yaml", "--validate-config", flags=["-X", "importtime"])
    assert checked.returncode == 0, checked.stderr[-2000:]
    assert {"celery", "kombu", "store"}.isdisjoint(checked.stderr.split())


def test_a_missing_attribute_is_not_called_a_missing_module(import_source):
    with pytest.raises(click.ClickException, match="`beat_sample` has no attribute `app`"):
        import_source("", "beat_sample:app")
