"""Secret parameters and unmasked output, in whole daemons on virtual time."""

from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import Done, StartRun, template_variables
from cronstable.model.fingerprint import hash_job
from cronstable_daemon import assembly
from cronstable_daemon.engine.memory.observer import RunObserver
from tests.daemons import DUE, Fleet, Node, virtual

GIVEN = (("OTP", "given-4711"),)
RETRY = {"maximumRetries": 2, "initialDelay": 20, "maximumDelay": 20, "backoffMultiplier": 1}
RAW = {"shell": {"command": "true", "maskSecrets": False}}
JOB = {
    "name": "job",
    "command": "true",
    "schedule": "@manual",
    "environment": [{"key": "DB_PASSWORD", "value": "known-0815"}],
    "params": {"OTP": {"secret": True, "default": "usual-1234"}},
    "failsWhen": {"producesStderr": True},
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


@pytest.mark.parametrize("was_secret", [True, False])
@virtual
async def test_a_stored_retry_whose_parameter_changes_its_status_never_runs_with_the_placeholder(was_secret):
    before, after = (
        JOB | {"params": {"OTP": {"default": "", "secret": each}}} for each in (was_secret, not was_secret)
    )
    async with Printing(before, state="shared").running() as fleet:
        node = await fleet.start("a", wait=5)
        await node.do(StartRun("job", params=GIVEN))
        await anyio.sleep(5)
        await node.stop()
        fleet.jobs = [after]
        node = await fleet.start("a")
        await anyio.sleep(200)
        assert [start.env["OTP"] for start in fleet.starts] == ["given-4711"] * (1 if was_secret else 3)
        last = fleet.messages[-1]
        assert last.event == "onPermanentFailure"
        if was_secret:
            assert node.logged("had its secret parameters")
        else:
            assert last.record.stderr == "[redacted] [redacted]\n"


@pytest.mark.parametrize("is_still_secret", [True, False])
@virtual
async def test_the_placeholder_of_an_earlier_run_is_refused(is_still_secret):
    async with Printing(JOB | {"params": {"OTP": {"default": "", "secret": is_still_secret}}}).running() as fleet:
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


@pytest.mark.parametrize("captures_stderr", [True, False])
@virtual
async def test_a_stream_that_is_not_captured_is_masked_but_not_kept(captures_stderr, monkeypatch):
    passed = {"stdout": bytearray(), "stderr": bytearray()}

    async def check(has_runs):
        return None

    def make_stream(name):
        return SimpleNamespace(
            name=name, may_inherit=lambda: True, check=check, write=lambda data, run: passed[name].extend(data)
        )

    streams = [*map(make_stream, passed)]
    monkeypatch.setattr(Node, "streams", streams)

    class Loud(Printing):
        def script(self, process):
            process.stdout = b"\xff known-0815\r\nand given-4711"
            process.stderr = b"given-4711\n"

    job = JOB | {"captureStderr": captures_stderr, "failsWhen": {"producesStderr": False}}
    async with Loud(job, state="shared").running() as fleet:
        node = await fleet.start()
        await node.do(StartRun("job", params=GIVEN))
        await anyio.sleep(30)
        assert passed["stdout"] == b"\xff [redacted]\r\nand [redacted]\n"
        assert passed["stderr"] == (b"" if captures_stderr else b"[redacted]\n")
        (row,) = node.get_rows()
        assert (row.outcome, row.stdout, row.stderr) == ("success", None, "[redacted]\n" if captures_stderr else None)
        assert ["stdout" in record for record in fleet.read_stream("logs/job")] == [False] * captures_stderr
        assert "given-4711" not in fleet.dump()


@virtual
async def test_a_token_of_a_plugin_is_masked_and_plain_settings_are_not(monkeypatch):
    class Vault(RunObserver):
        def on_starting(self, job, key, variables):
            variables.update(VAULT_TOKEN="hvs.4711", VAULT_TOKEN_TTL="3600")

    class Loud(Fleet):
        def script(self, process):
            process.stderr = b"hvs.4711 3600 1000 false /srv name 123456\n"

    observers = assembly.list_observers
    monkeypatch.setattr(assembly, "list_observers", lambda *parts: [*observers(*parts), Vault()])
    variables = {"MAX_TOKENS": "1000", "TOKENIZERS_PARALLELISM": "false", "OLDPWD": "/srv", "DB_PASSWORD": "123456"}
    environment = [{"key": key, "value": value} for key, value in variables.items()]
    job = {"name": "job", "command": "true", "schedule": "@manual", "environment": environment}
    async with Loud(job | {"params": {"KEY": {"default": "name"}}}).running() as fleet:
        node = await fleet.start()
        await node.do(StartRun("job"))
        await anyio.sleep(30)
        assert node.get_rows()[0].stderr == "[redacted] 3600 1000 false /srv name [redacted]\n"


@virtual
async def test_a_stored_retry_keeps_its_value_when_the_parameter_becomes_secret():
    job = {"name": "job", "command": "true", "schedule": "@manual", "onFailure": {"retry": RETRY}}
    async with Fleet({**job, "params": {"TOKEN": {"default": "", "secret": False}}}, state="local").running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start()
        await node.do(StartRun("job", None, None, (("TOKEN", "given-4711"),)))
        await anyio.sleep(5)
        await node.stop()
        fleet.jobs = [{**job, "params": {"TOKEN": {"default": ""}}}]
        node = await fleet.start(wait=20)
        assert [start.env["TOKEN"] for start in fleet.starts] == ["given-4711"] * 2
        assert node.get_rows()[-1].param_values == (("TOKEN", "[redacted]"),)
