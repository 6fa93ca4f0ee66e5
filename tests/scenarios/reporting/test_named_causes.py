"""Messages name their cause: a lost quorum, a failed run, and a report that was not delivered."""

import anyio
import pytest

from cronstable.api import NotDelivered, QuorumLoss, StoreUnavailable, template_variables
from cronstable.election.quorum_loss import explain_quorum_loss
from cronstable.model.cluster_view import ClusterView, PeerStatus, PeerView
from cronstable_daemon.builtin.web.documents.conditions import describe_conditions
from cronstable_daemon.builtin.web.documents.runs import describe_run
from cronstable_daemon.engine.reporting.rules.undelivered import LIMIT, SHOWN_FOR, FailedDeliveryLog, ReportRoute
from tests.daemons import Fleet, Node, virtual

SHELL = {"report": {"shell": {"command": "tell"}}}


class Faulty(Node):
    """A node whose election raises ``store_error`` or hangs, and whose reporter raises ``errors[job]``."""

    store_error, hangs = None, False

    async def reach_election(self, point, operation):
        await super().reach_election(point, operation)
        if self.hangs:
            await anyio.sleep_forever()
        if self.store_error:
            raise StoreUnavailable(self.store_error)

    async def send(self, message):
        if error := self.fleet.errors.get(message.job.name if hasattr(message, "job") else None):
            raise error
        await super().send(message)


def make_fleet(*jobs, **keys):
    fleet = Fleet(*jobs, **keys)
    fleet.node_class, fleet.errors, fleet.failing = Faulty, {}, {job["name"] for job in jobs}
    return fleet


def make_job(name, schedule="0 0 1 1 *", **keys):
    return {"name": name, "command": "work", "schedule": schedule, "onFailure": SHELL, **keys}


def find_condition(node):
    conditions = describe_conditions(node.snapshot()).get("conditions", [])
    return next((row for row in conditions if row["reason"] == "report-undelivered"), None)


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        (
            {"store_error": "db://me:sesame@db/x?password=sesame refused"},
            "the filesystem store fails: db://***@db/x?*** refused",
        ),
        ({"hangs": True}, "the filesystem store fails: no answer within"),
    ],
)
@virtual
async def test_a_lost_quorum_names_the_store_and_its_error(fault, cause):
    async with make_fleet(make_job("job"), election="lease", notify=SHELL).running() as fleet:
        node = await fleet.start(wait=2)
        vars(node).update(fault)
        await anyio.sleep(20)
        (loss,) = [message for message in fleet.messages if isinstance(message, QuorumLoss)]
        assert cause in template_variables(loss)["message"]
        assert all(cause in template_variables(message)["message"] for message in fleet.messages[1:])
        assert len(fleet.messages) == 3  # elected, deposed, no quorum
        assert node.logged(f"Leader jobs stop here; {cause}")
        assert not node.logged("sesame")


@virtual
async def test_an_orderly_stop_blames_no_store():
    async with make_fleet(make_job("job"), election="lease", notify=SHELL).running() as fleet:
        node = await fleet.start(wait=2)
        await node.stop()
        assert not node.logged("the filesystem store")
        assert not [message for message in fleet.messages if "store" in template_variables(message)["message"]]


def test_a_lost_quorum_without_a_store_names_the_peers():
    peers = (
        PeerView("a:1", PeerStatus.SELF),
        PeerView("b:1", PeerStatus.UNREACHABLE, last_error="connection refused"),
        PeerView("c:1", PeerStatus.DRIFTED, "c"),
        PeerView("d:1", PeerStatus.AGREED, "d", last_error="cannot reach this node"),
        PeerView("e:1", PeerStatus.AGREED, "e"),
    )
    view = ClusterView("gossip", "a", "", cluster_size=5, quorum=3, peers=peers)
    assert explain_quorum_loss(view) == (
        "fewer than 3 of 5 nodes agree; b:1 is unreachable: connection refused; c is drifted; d: cannot reach this node"
    )


@virtual
async def test_people_read_plain_words_and_released_fields_keep_their_values():
    async with make_fleet(make_job("job", "* * * * *")).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        variables = template_variables(fleet.messages[0])
        for fields in (variables, describe_run(node.get_rows()[-1])):
            assert (fields["fail_reason"], fields["fail_text"]) == ("failsWhen=nonzeroReturn and retcode=1", "exit 1")
        assert "reason: exit 1\n" in variables["message"]
        assert node.logged("job job: failed: exit 1 (run")


@virtual
async def test_a_report_that_is_still_tried_shows_until_it_is_delivered():
    async with make_fleet(make_job("job", "0 * * * *"), make_job("other", "* * * * *")).running() as fleet:
        fleet.errors["job"] = NotDelivered("https://me:pw@chat/hooks/T0KEN answered 503", retry=True)
        node = await fleet.start()
        assert find_condition(node) is None
        for second in (0.7, 61):  # after the first try, and right after another job's delivery
            await fleet.wait_until(second)
            condition = find_condition(node)
            assert condition["message"] == (
                "the onFailure report of job job could not be delivered by shell and is still being tried: "
                "https://***@chat/*** answered 503"
            )
            assert [(row["job"], row["reporter"], row["retrying"]) for row in condition["reports"]] == [
                ("job", "shell", True)
            ]
        fleet.errors.clear()
        await fleet.wait_until(100)
        assert find_condition(node) is None


@pytest.mark.parametrize(("command", "is_cleared"), [("tell", True), ("tell another receiver", False)])
@virtual
async def test_a_refused_report_shows_until_the_same_receiver_takes_another(command, is_cleared):
    other = make_job("other", "1 * * * *", onFailure={"report": {"shell": {"command": command}}})
    async with make_fleet(make_job("job", "0 * * * *"), other).running() as fleet:
        fleet.errors["job"] = NotDelivered("refused")
        node = await fleet.start()
        await fleet.wait_until(30)
        assert find_condition(node)["message"].endswith("of job job could not be delivered by shell: refused")
        await fleet.wait_until(65)
        assert len(fleet.messages) == 1
        assert (find_condition(node) is None) == is_cleared


def test_failures_are_bounded_and_forgotten_after_a_day():
    undelivered = FailedDeliveryLog()
    for number in range(LIMIT + 1):
        undelivered.add(ReportRoute(str(number), "onFailure", "mail"), "section", "refused", number, is_retrying=False)
    assert len(undelivered.list_current(LIMIT)) == LIMIT
    assert [report.job for report in undelivered.list_current(SHOWN_FOR + LIMIT - 1)] == [str(LIMIT)]
    undelivered.clear(ReportRoute(str(LIMIT), "onFailure", "mail"), "corrected section")
    assert undelivered.list_current(SHOWN_FOR + LIMIT - 1) == ()
