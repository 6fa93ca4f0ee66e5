"""Which jobs a restored backup may make run again."""

import anyio
import pytest

from cronstable.cli.state.repeats import find_newest_times, list_repeated_jobs
from cronstable.engine.state.rules.records import encode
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
