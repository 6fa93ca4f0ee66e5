"""The date and the zone that a run gets."""

from datetime import datetime

import anyio
import pytest

from tests.daemons import Fleet, virtual
from tests.scenarios.flows import child, job

pytestmark = pytest.mark.smoke
DATE, ZONE = "CRONSTABLE_SCHEDULED_DATE", "CRONSTABLE_TIMEZONE"


def before(text):
    return datetime.fromisoformat(text).timestamp() - 20


@virtual
async def test_a_chain_keeps_the_date_of_its_first_step_past_midnight():
    steps = job("first", "59 23 * * *", timezone="America/New_York"), child("second", "first"), child("third", "second")
    fleet = Fleet(*steps, at=before("2026-03-08T23:59-04:00"), lasts=70, defaults={"timezone": "Asia/Tokyo"})
    async with fleet.running():
        await fleet.start()
        await anyio.sleep(200)
    assert [(start.env[DATE], start.env[ZONE]) for start in fleet.starts] == [("2026-03-08", "America/New_York")] * 3


@pytest.mark.parametrize(
    ("keys", "environ", "expected"),
    [
        ({"environment": [{"key": DATE, "value": "mine"}]}, {}, ("mine", "UTC")),
        ({}, {ZONE: "mine"}, ("2026-03-08", "mine")),
        ({}, {DATE: "of the job that has started the daemon", "CRONSTABLE_RUN_ID": "1"}, ("2026-03-08", "UTC")),
    ],
)
@virtual
async def test_a_variable_of_the_user_wins(keys, environ, expected):
    fleet = Fleet(job("job", **keys), at=before("2026-03-08T12:00Z"))
    fleet.environ = environ
    async with fleet.running():
        await fleet.start()
        await anyio.sleep(30)
    assert [(start.env[DATE], start.env[ZONE]) for start in fleet.starts] == [expected]
