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
    "leader": Story.change_leader,
    "texts": Story.edit_texts,  # the description, the tags and the alert's address
    "timeouts": Story.edit_timeouts,  # executionTimeout, and killTimeout in defaults
    "rename": Story.rename,
    "left-out": Story.leave_out,  # by a start with --keep-going, until a reload
}

TABLE = """
                               | restart  leader  texts  timeouts  rename  left-out
sla.maxTimeSinceSuccessSeconds | kept     kept    kept   kept      kept    -
sla.lateAfterSeconds           | kept     kept    kept   kept      kept    -
sla.maxRuntimeSeconds          | kept     kept    kept   kept      kept    -
sla.minRuntimeSeconds          | kept     kept    kept   kept      kept    -
that onLate was sent           | kept     kept    kept   kept      kept    -
the page of onLate             | kept     kept    kept   kept      kept    -
alert.afterFailures            | kept     kept    kept   kept      kept    kept
an alert's recovery            | kept     kept    kept   kept      kept    kept
alert.repeatAfter              | kept     kept    kept   kept      kept    kept
monitor.untilRepaired          | kept     kept    kept   kept      kept    kept
the metric of the last success | kept     lost    kept   kept      lost    kept
a waiting retry                | kept     kept    kept   told      told    kept
a waiting child                | kept     kept    kept   kept      kept    kept
a pool's maxWaitSeconds        | -        kept    kept   kept      lost    -
a pause                        | kept     kept    kept   kept      kept    kept
a hold                         | kept     kept    kept   kept      kept    kept
an idempotency key             | kept     kept    kept   kept      lost    kept
that @reboot has run           | kept     kept    kept   kept      kept    kept
every                          | kept     kept    kept   kept      kept    kept
the time of H                  | kept     kept    kept   kept      lost    kept
a drain                        | lost     -       kept   kept      -       -
notify.minDuration             | lost     -       kept   kept      -       -
"""

KNOWN_FAULTS = """
sla.maxTimeSinceSuccessSeconds | restart leader rename | lost | the time since the last success begins anew
sla.lateAfterSeconds           | restart leader rename | lost | a start that was due before the event is never late
sla.maxRuntimeSeconds          | restart leader        | lost | a stopping daemon does not check its runs
sla.minRuntimeSeconds          | restart leader rename | lost | a short run just before the event is not reported
that onLate was sent           | restart leader rename | told | the same breach is reported again
the page of onLate             | restart leader rename | lost | the next success does not close the page
an alert's recovery            | rename                | lost | the open alert stays under the old name
alert.repeatAfter              | rename                | lost | the open alert stays under the old name
"""
"""The cells that do not hold yet, with today's result. Each is an expected failure, but only with that result."""


class KnownFault(Exception):
    """A cell has the result that ``KNOWN_FAULTS`` lists."""


def split_rows(text):
    return [[field.strip() for field in line.split("|")] for line in text.strip("\n").splitlines()]


def read_cells():
    (_, events), *rows = split_rows(TABLE)
    assert [row for row, _ in rows] == list(FACTS), "each probe needs a row"
    for row, results in rows:
        for event, result in zip(events.split(), results.split(), strict=True):
            if result != "-":
                yield (row, event), result


def read_faults():
    for row, events, result, reason in split_rows(KNOWN_FAULTS):
        for event in events.split():
            yield (row, event), (result, reason)


CELLS, FAULTS = dict(read_cells()), dict(read_faults())


def make_case(row, event):
    marks = []
    if (row, event) in FAULTS:
        _, reason = FAULTS[row, event]
        marks.append(pytest.mark.xfail(reason=reason, raises=KnownFault, strict=True))
    return pytest.param(row, event, marks=marks, id=f"{event}: {row}")


@pytest.mark.parametrize(("row", "event"), [make_case(*cell) for cell in CELLS])
def test_a_fact_after_an_event(row, event):
    column = [fact for name, fact in FACTS.items() if (name, event) in CELLS]
    result = observe(FACTS[row], EVENTS[event], column)
    known_result, reason = FAULTS.get((row, event), (None, None))
    if result == known_result:
        raise KnownFault(reason)
    assert result == CELLS[row, event]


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
