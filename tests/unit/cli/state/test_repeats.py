"""Which jobs a restored backup may make run again."""

import anyio
import pytest

from cronstable_daemon.cli.state.repeats import advise_on_repeats, find_newest_times, list_repeated_jobs
from cronstable_daemon.engine.state.rules.records import encode
from tests.daemons import make_job
from tests.state_items import make_item

JOBS = [
    make_job("hourly", "0 * * * *", raw={"onMissed": "run-all"}),
    make_job("daily", "0 0 * * *", raw={"onMissed": "run-once"}),
    make_job("skips", "0 * * * *"),
    make_job("off", "0 * * * *", raw={"onMissed": "run-all"}, enabled=False),
]


@pytest.mark.parametrize(("now", "names"), [(7000, []), (7300, ["hourly"]), (90_000, ["hourly", "daily"])])
def test_a_job_is_named_if_it_has_been_due_since_the_backup(now, names):
    rows = [encode({"finishedAt": 1.5}), encode({"finishedAt": 3601.5})]
    items = [make_item("stream", "runs/hourly", rows), make_item("stream", "other", [b"torn"])]
    assert list_repeated_jobs(anyio.run(find_newest_times, items), JOBS, now) == names


STAMP = {"roster/stamp": {"count": 1}}
RUNNING = {"roster/leader": {"daemon": "a", "since": 1}}
STOPPED = {"roster/leader": {"daemon": "a", "since": 1, "stoppedAt": 2}}


@pytest.mark.parametrize(
    ("documents", "expected"),
    [
        pytest.param(STAMP | RUNNING, ["audit --to-repair"], id="marked"),
        pytest.param(STAMP | STOPPED, ["change nothing", "enabled: false"], id="stopped"),
        pytest.param(RUNNING, ["change nothing", "enabled: false"], id="2.7"),
        pytest.param({}, ["change nothing", "remove `onMissed`"], id="one-daemon"),
    ],
)
def test_the_advice_depends_on_the_copy(documents, expected):
    items = [make_item("document", name, [encode(data)]) for name, data in documents.items()]
    advice = anyio.run(advise_on_repeats, items, "charge")
    remedies = ("audit --to-repair", "change nothing", "enabled: false", "remove `onMissed`")
    assert [remedy for remedy in remedies if remedy in advice] == expected
