"""What the daemons count or remember outlasts the events of an ordinary week, apart from the listed losses.

To add a row, write its probe in ``facts.py``. A fact is ``kept``, ``lost`` in silence, or lost with a message
(``told``). Each loss in the table has a line in the manual's reference. A cell with ``-`` has no test.
"""

import pytest

from tests.daemons import virtual
from tests.scenarios.week.facts import FACTS
from tests.scenarios.week.story import Story, observe
from tests.setups import OneMachine

EVENTS = {
    "restart": Story.restart,  # of one daemon
    "outage": Story.restart_in_outage,  # a restart while the store is down; the job next runs before it is back
    "leader": Story.change_leader,
    "texts": Story.edit_texts,  # the description, the tags and the alert's address
    "timeouts": Story.edit_timeouts,  # executionTimeout, and killTimeout in defaults
    "rename": Story.rename,
    "left-out": Story.leave_out,  # by a start with --keep-going, until a reload
}

TABLE = """
                               | restart  outage  leader  texts  timeouts  rename  left-out
sla.maxTimeSinceSuccessSeconds | kept     kept    kept    kept   kept      kept    kept
sla.lateAfterSeconds           | kept     kept    kept    kept   kept      kept    kept
sla.maxRuntimeSeconds          | kept     kept    kept    kept   kept      kept    kept
sla.minRuntimeSeconds          | kept     kept    kept    kept   kept      kept    kept
that onLate was sent           | kept     kept    kept    kept   kept      kept    kept
the page of onLate             | kept     kept    kept    kept   kept      kept    kept
alert.afterFailures            | kept     lost    kept    kept   kept      kept    kept
an alert's recovery            | kept     kept    kept    kept   kept      kept    kept
alert.repeatAfter              | kept     kept    kept    kept   kept      kept    kept
the longest success            | kept     kept    kept    kept   kept      kept    kept
a mute                         | kept     kept    kept    kept   kept      kept    kept
a suppressed alert             | kept     kept    kept    kept   kept      kept    kept
a suppressed hook              | kept     kept    kept    kept   kept      kept    kept
monitor.untilRepaired          | kept     lost    kept    kept   kept      kept    kept
the metric of the last success | kept     kept    kept    kept   kept      kept    kept
that a cron line was told      | kept     kept    -       kept   kept      told    kept
a waiting retry                | kept     kept    kept    kept   kept      told    kept
a waiting child                | kept     kept    kept    kept   kept      kept    kept
a pool's maxWaitSeconds        | -        -       kept    kept   kept      lost    -
a time in a window             | kept     kept    kept    kept   kept      kept    kept
a window's child               | kept     kept    kept    kept   kept      kept    kept
a pause                        | kept     kept    kept    kept   kept      kept    kept
a hold                         | kept     kept    kept    kept   kept      kept    kept
a failure that a rerun settles | kept     kept    kept    kept   kept      kept    kept
an idempotency key             | kept     kept    kept    kept   kept      lost    kept
that @reboot has run           | kept     kept    kept    kept   kept      kept    kept
every                          | kept     kept    kept    kept   kept      kept    kept
the time of H                  | kept     kept    kept    kept   kept      lost    kept
a drain                        | lost     lost    -       kept   kept      -       -
notify.minDuration             | lost     lost    -       kept   kept      -       -
"""


def split_rows(text):
    return [[field.strip() for field in line.split("|")] for line in text.strip("\n").splitlines()]


def read_cells():
    (_, events), *rows = split_rows(TABLE)
    assert [row for row, _ in rows] == list(FACTS), "each probe needs a row"
    for row, results in rows:
        for event, result in zip(events.split(), results.split(), strict=True):
            if result != "-":
                yield (row, event), result


CELLS = dict(read_cells())


@pytest.mark.parametrize(("row", "event"), CELLS, ids=[f"{event}: {row}" for row, event in CELLS])
def test_a_fact_after_an_event(row, event):
    column = [fact for name, fact in FACTS.items() if (name, event) in CELLS]
    assert observe(FACTS[row], EVENTS[event], column) == CELLS[row, event]


COMPUTED = ("every", "the time of H")
"""The facts that follow from the configuration alone."""
STORED = [row for row in FACTS if CELLS.get((row, "restart")) == "kept" and row not in COMPUTED]


@pytest.mark.parametrize("row", STORED)
def test_the_probe_notices_a_machine_that_has_forgotten_everything(row):
    assert observe(FACTS[row], Story.forget, [FACTS[name] for name in STORED]) != "kept"


@virtual
async def test_two_reads_of_a_daemons_clock_differ():
    async with Story(OneMachine, []).site.running() as site:
        clock = (await site.start()).host.clock
        first, second = clock.now(), clock.now()
    assert first.wall < second.wall
    assert first.boot < second.boot
