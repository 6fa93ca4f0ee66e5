"""Tests service restarts and operator commands."""

import anyio
import pytest

from cronstable.api import CancelRun, Done, NoSuchJob, Pause, Reconfigurable, Refused, Resume, Shutdown, StartRun
from cronstable.testing.clock import run_virtual, until
from tests.daemons import Fleet, Node


class FakeService:
    """Stands in for the web API. It records its starts and stops, and fails while its port is taken."""

    def __init__(self, fleet):
        self._fleet, self._name = fleet, fleet.sections["web"]["listen"][0].rpartition("/")[2]

    async def run(self, host, *, task_status):
        if self._fleet.is_port_taken:
            raise RuntimeError("port taken")
        self._fleet.service_log.append(f"start {self._name}")
        task_status.started()
        try:
            await anyio.sleep_forever()
        finally:
            self._fleet.service_log.append(f"stop {self._name}")


class Server(Node):
    service_class = FakeService

    def make_service(self, provided, settings, host):
        return self.service_class(self.fleet)

    async def serve(self, name):
        self.fleet.sections = {"web": {"listen": [f"unix:///run/{name}"]}} if name else {}
        await self.reload()


def play(scenario, **keys):
    """Run ``scenario`` with a daemon whose runs last for an hour."""
    fleet = Fleet({"name": "job", "command": "true", "schedule": "@yearly", **keys}, lasts=3600)
    fleet.node_class, fleet.service_log, fleet.is_port_taken = Server, [], False

    async def main():
        async with fleet.running():
            await scenario(fleet, await fleet.start())

    run_virtual(main)


def test_a_service_restarts_when_its_section_changes_and_only_then():
    async def scenario(fleet, node):
        for name in ("one", "one", "two", None):
            await node.serve(name)
        assert fleet.service_log == ["start one", "stop one", "start two", "stop two"]

    play(scenario)


@pytest.mark.parametrize("result", ["accepts", "refuses", "raises", "hangs"])
def test_a_service_restarts_unless_it_accepts_new_settings(result):
    class Flexible(FakeService, Reconfigurable):
        async def reconfigure(self, settings):
            self._fleet.service_log.append(str(settings.listen[0]))
            if result == "raises":
                raise RuntimeError
            await anyio.sleep(3600 if result == "hangs" else 0)
            return result == "accepts"

    async def scenario(fleet, node):
        fleet.expects_tracebacks, node.service_class = True, Flexible
        await node.serve("one")
        await node.serve("two")
        await anyio.sleep(130)
        restart = [] if result == "accepts" else ["stop one", "start two"]
        assert fleet.service_log == ["start one", "unix:///run/two", *restart]

    play(scenario)


@pytest.mark.parametrize("is_edited", [False, True])
def test_a_service_that_fails_is_logged_and_tried_again(is_edited):
    async def scenario(fleet, node):
        fleet.is_port_taken = fleet.expects_tracebacks = True
        await node.serve("one")
        assert node.logged("service web failed")
        fleet.is_port_taken = False
        await (node.serve("two") if is_edited else anyio.sleep(60))
        assert fleet.service_log == ["start two" if is_edited else "start one"]

    play(scenario)


def test_a_manual_start_returns_the_id_of_an_active_run():
    async def scenario(fleet, node):
        outcome = await node.do(StartRun("job"))
        await anyio.sleep(0.01)
        assert [Done(run.key.run_id) for run in node.snapshot().live["job"]] == [outcome]

    play(scenario)


def test_commands_reject_an_unknown_job():
    async def scenario(fleet, node):
        for command in (StartRun("x"), CancelRun("x"), Pause("x", 1.0), Resume("x")):
            assert await node.do(command) == NoSuchJob("x")

    play(scenario)


def test_two_starts_at_the_same_instant_cannot_both_pass_forbid():
    async def scenario(fleet, node):
        first, second = await node.do(StartRun("job")), await node.do(StartRun("job"))
        assert isinstance(first, Done)
        assert isinstance(second, Refused)
        assert "Forbid" in second.reason

    play(scenario, concurrencyPolicy="Forbid")


def test_a_disabled_job_is_not_started():
    async def scenario(fleet, node):
        assert await node.do(StartRun("job")) == Refused("the job is disabled")

    play(scenario, enabled=False)


def test_cancel_ends_all_runs_and_returns_their_count():
    async def scenario(fleet, node):
        for _ in range(2):
            await node.do(StartRun("job"))
        await until(lambda: len(fleet.processes) == 2, within=1)
        assert await node.do(CancelRun("job")) == Done(2)
        await anyio.sleep(0.01)
        assert not fleet.processes
        assert not node.snapshot().live
        assert await node.do(CancelRun("job")) == Refused("the job is not running")

    play(scenario)


def test_a_manual_start_is_refused_while_stopping():
    async def scenario(fleet, node):
        node.request_stop()
        assert await node.do(StartRun("job")) == Refused("the daemon is stopping")

    play(scenario)


def test_pause_and_resume_set_and_clear():
    async def scenario(fleet, node):
        pause = Pause("job", 2e9, "maintenance", since=1.5e9)
        assert await node.do(pause) == Done()
        assert node.snapshot().paused == {"job": pause}
        assert await node.do(Resume("job")) == Done()
        assert node.snapshot().paused == {}

    play(scenario)


def test_shutdown_stops_the_daemon_gracefully_and_is_logged_with_the_actor():
    async def scenario(fleet, node):
        assert await node.do(Shutdown()) == Done()
        await until(lambda: node.has_exited, within=1)
        assert node.logged("by operator (test)")
        assert not node.logged("second stop signal")

    play(scenario)
