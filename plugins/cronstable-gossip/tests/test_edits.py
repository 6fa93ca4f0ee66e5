"""The election while an edit of the jobs reaches one node after another, with the default timing."""

from itertools import permutations

import pytest

from cronstable.testing.clock import always, until

pytestmark = pytest.mark.slow

TIMING = {"interval": 30.0, "timeout": 10.0}


def edit(c, name, job_set_id="v1:1"):
    c.members[name].job_set_id = job_set_id
    return c.members[name].election.view()


def list_views(c):
    return [member.election.view() for member in c.members.values()]


@pytest.mark.parametrize("distribution", ["single-leader", "spread"])
@pytest.mark.parametrize("order", ["".join(order) for order in permutations("abc")])
def test_a_quick_edit_keeps_the_term_and_the_owners(cluster, order, distribution):
    async def scenario(c):
        await c.pause(3)
        before = [(view.is_leader, view.since, view.owners, view.available_owners) for view in list_views(c)]
        c.network.asked.clear()
        for name in order:
            edit(c, name)
            await always(lambda: all(view.quorate or view.stale for view in list_views(c)), during=2)
        assert [(view.is_leader, view.since, view.owners, view.available_owners) for view in list_views(c)] == before
        assert len(c.network.asked) < 100

    assert cluster(scenario, distribution=distribution, **TIMING).double == []


def test_a_leader_that_stays_different_is_replaced_after_five_seconds_and_returns_at_once(cluster):
    async def scenario(c):
        await c.pause(3)
        assert edit(c, "a").stale
        await always(lambda: c.leaders() == [], during=4.9)
        await until(lambda: c.leaders() == ["b"], within=2)
        assert not list_views(c)[0].stale
        await c.pause(100)
        edit(c, "a", "v1:0")
        await until(lambda: c.leaders() == ["a"], within=2)

    assert cluster(scenario, **TIMING).double == []


def test_a_leader_that_has_not_heard_of_an_edit_is_waited_for(cluster):
    """The leader learns of the edit only from its next regular poll."""

    async def scenario(c):
        await c.pause(3)
        c.members["a"].election._handle_caller_job_set = lambda caller: None
        edit(c, "b")
        edit(c, "c")
        await until(lambda: c.leaders() == ["b"], within=40)

    assert cluster(scenario, **TIMING).double == []
