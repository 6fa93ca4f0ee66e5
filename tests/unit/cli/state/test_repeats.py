"""Which jobs a restored backup may make run again."""

import pytest

from cronstable.cli.state.archive import Item
from cronstable.cli.state.repeats import list_repeated_jobs
from cronstable.engine.state.rules.records import encode
from tests.daemons import make_job

JOBS = [
    make_job("hourly", "0 * * * *", raw={"onMissed": "run-all"}),
    make_job("daily", "0 0 * * *", raw={"onMissed": "run-once"}),
    make_job("skips", "0 * * * *"),
    make_job("off", "0 * * * *", raw={"onMissed": "run-all"}, enabled=False),
]


@pytest.mark.parametrize(("now", "names"), [(7000, []), (7300, ["hourly"]), (90_000, ["hourly", "daily"])])
def test_a_job_is_named_if_it_has_been_due_since_the_backup(now, names):
    items = [Item("stream", "runs/hourly", (encode({"finishedAt": 3601.5}),)), Item("stream", "other", (b"torn",))]
    assert list_repeated_jobs(items, JOBS, now) == names
