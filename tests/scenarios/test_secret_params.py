"""Secret parameters and unmasked output, in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import Done, StartRun, template_variables
from cronstable.model.fingerprint import hash_job
from tests.daemons import DUE, Fleet, virtual

GIVEN = (("OTP", "given-4711"),)
RETRY = {"maximumRetries": 2, "initialDelay": 20, "maximumDelay": 20, "backoffMultiplier": 1}
RAW = {"shell": {"command": "true", "maskSecrets": False}}
JOB = {
    "name": "job",
    "command": "true",
    "schedule": "@manual",
    "environment": [{"key": "DB_PASSWORD", "value": "known-0815"}],
    "params": {"OTP": {"secret": True, "default": "usual-1234"}},
    "archiveOutput": True,
    "redactArchivedSecrets": False,
    "onFailure": {"retry": RETRY, "report": RAW},
    "onPermanentFailure": {"report": {"shell": {"command": "true"}}},
}


class Printing(Fleet):
    def script(self, process):
        process.stderr = f"{process.env['DB_PASSWORD']} {process.env['OTP']}\n".encode()

    def dump(self):
        """Return all that the daemons have stored, logged, sent and announced."""
        contents = self.get_contents()
        seen = [(node.console, node.logged(""), node.events) for node in self.nodes]
        return repr((contents.streams, contents.documents, self.lease, [*map(template_variables, self.messages)], seen))


@pytest.mark.parametrize("at", [None, DUE - 60])
@pytest.mark.parametrize("given", [GIVEN, ()])
@virtual
async def test_each_attempt_gets_the_value_and_nothing_keeps_it(at, given):
    async with Printing(JOB, election="claims", state="shared").running() as fleet:
        node, _ = await fleet.start("a"), await fleet.start("b", wait=10)
        assert isinstance(await node.do(StartRun("job", None, at, given)), Done)
        await anyio.sleep(90)
        assert [start.env["OTP"] for start in fleet.starts] == ["given-4711" if given else "usual-1234"] * 3
        assert {(message.event, message.record.stderr) for message in fleet.messages} == {
            ("onFailure", "known-0815 [redacted]\n"),
            ("onPermanentFailure", "[redacted] [redacted]\n"),
        }
        assert fleet.read_stream("logs/job")[0]["stderr"] == "known-0815 [redacted]\n"
        assert node.get_rows()[0].param_values == (("OTP", "[redacted]"),)
        assert "given-4711" not in fleet.dump()
        assert "usual-1234" not in fleet.dump()


@pytest.mark.parametrize(("election", "move"), [(None, "restart"), ("claims", "handover"), ("claims", "follower")])
@virtual
async def test_a_retry_without_the_value_is_given_up_and_reported(election, move):
    async with Printing(JOB, election=election, state="shared").running() as fleet:
        nodes = [await fleet.start(name, wait=5) for name in ("ab" if election else "a")]
        await nodes[-1 if move == "follower" else 0].do(StartRun("job", params=GIVEN))
        await anyio.sleep(5)
        if move != "follower":
            await nodes[0].stop()
            nodes.append(await fleet.start("a"))
        await anyio.sleep(200)
        assert len(fleet.starts) == 1
        assert [message.event for message in fleet.messages] == ["onFailure", "onPermanentFailure"]
        assert "secret parameters" in (await nodes[-1].read_rows())[0].fail_reason


@virtual
async def test_the_placeholder_of_an_earlier_run_is_refused():
    async with Printing(JOB).running() as fleet:
        outcome = await (await fleet.start()).do(StartRun("job", params=(("OTP", "[redacted]"),)))
        assert (outcome.invalid, "give its value again" in outcome.reason, fleet.starts) == (True, True, [])


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"command": "true", "params": {"OTP": {"secret": True, "choices": ["a"]}}}, "would show the values"),
        ({"kubernetesJob": {"image": "i"}, "params": {"OTP": {"secret": True}}}, "stores the parameters of a run"),
    ],
)
@virtual
async def test_a_secret_that_cannot_be_kept_is_refused_at_load(keys, message):
    async with Fleet({"name": "job", "schedule": "@manual", **keys}).running() as fleet:
        assert [each.message for each in fleet.load("a").findings if message in each.message]


@virtual
async def test_the_default_is_no_part_of_the_job_set_id():
    other = JOB | {"params": {"OTP": {"secret": True}}}
    digests = set()
    for job in (JOB, other):
        async with Fleet(job).running() as fleet:
            digests.add(hash_job(fleet.load("a").config.jobs[0]))
    assert len(digests) == 1
