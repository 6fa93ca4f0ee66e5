"""The runner on a real kubelet. ``make test-kubernetes`` runs this file on the node of ``../node``."""

import pytest

from cronstable.api import JobOptions, RunEnd
from cronstable.testing.runner_contract import RunnerContract

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

BURST = 'seq 100000 | sed "s/$/ $(printf %0200d 0)/"'


@pytest.fixture
def plane(node_plane):
    return node_plane


@pytest.fixture
def world(harness):
    return harness


class TestContract(RunnerContract):
    pass


@pytest.mark.parametrize("code", [0, 3])
@pytest.mark.parametrize("seconds", [0, 4])
async def test_an_eviction_has_one_result_for_an_early_and_a_late_follower(world, code, seconds):
    run = await world.start(command=f"sh -c 'trap \"sleep {seconds}; exit {code}\" TERM; echo begun; sleep 200 & wait'")
    await world.until(lambda: run.output["stdout"])
    world.kubelet.evict(await world.find_pod())
    early = await world.wait_for_end(run)
    await world.until(lambda: not world.kubelet.list_pods(world.namespace))
    late = await world.wait_for_end(world.follow(run.handle))
    for end in (early, late):
        assert (end.exit_code, end.interrupted, "evicted" in end.failure) == (code, not code, True)
    assert (early.missing_output, bool(late.missing_output)) == (None, True)


async def test_the_eviction_of_a_finished_pod_leaves_its_success(world):
    sidecar = {"name": "proxy", "image": "busybox:1", "command": ["sleep", "99"], "restartPolicy": "Always"}
    spec = {"containers": [{"name": "main"}], "initContainers": [sidecar], "terminationGracePeriodSeconds": 1}
    run = await world.start(command="printf done", podTemplate={"spec": spec})
    assert (await world.wait_for_end(run), run.output["stdout"]) == (RunEnd(), b"[main] done\n")
    world.kubelet.evict(*world.kubelet.list_pods(world.namespace))
    await world.until(lambda: not world.kubelet.list_pods(world.namespace))
    assert (await world.wait_for_end(world.follow(run.handle))).failure is None


@pytest.mark.parametrize(
    ("image", "is_shared"), [("busybox:1", False), ("debian:1", False), ("postgres:1", False), ("debian:1", True)]
)
async def test_a_cancel_reaches_the_program_and_no_later_step_starts(world, image, is_shared):
    program = 'trap "sleep 1; echo cleaned up; exit" TERM; echo begun; sleep 200 & wait; echo charged'
    pod = {"spec": {"containers": [{"name": "main"}], "shareProcessNamespace": is_shared}}
    run = await world.start(image=image, podTemplate=pod, command=f"sh -c '{program}'; echo mailed")
    await world.until(lambda: run.output["stdout"])
    await run.runner.cancel(run.handle, 300)
    assert (await world.wait_for_end(run)).missing_output is None
    assert run.output["stdout"].replace(b"Terminated\n", b"") == b"begun\ncleaned up\n"


@pytest.mark.parametrize("image", ["busybox:1", "debian:1"])
@pytest.mark.parametrize("target", ["$$", "0"])
async def test_a_command_that_aborts_itself_fails(world, image, target):
    run = await world.start(image=image, command=f"kill {target}; echo went on")
    assert ((await world.wait_for_end(run)).exit_code, run.output["stdout"]) == (143, b"")


async def test_a_pod_that_ignores_a_cancel_is_alive(world):
    run = await world.start(command="trap '' TERM; echo begun; sleep 200")
    await world.until(lambda: run.output["stdout"])
    await run.runner.cancel(run.handle, 15)
    assert await run.runner.is_run_alive(run.handle)
    await world.wait_for_end(run)
    assert not await run.runner.is_run_alive(run.handle)


async def test_kubernetes_enforces_the_timeout_if_no_daemon_does(world):
    end = await world.wait_for_end(await world.start(options=JobOptions(execution_timeout=1)))
    assert (end.exit_code, end.failure) == (-100, "executionTimeout of 1 s expired; Kubernetes ended the Job")


async def test_a_rotated_log_is_whole_for_its_follower_and_a_later_one_names_the_loss(world):
    run = await world.start(command=f"sleep 5; {BURST}; sleep 12; {BURST}; echo end")
    await world.wait_for_end(run)
    assert run.output["stdout"].count(b"\n") == 200_001
    assert "has rotated the log" in (await world.wait_for_end(world.follow(run.handle))).missing_output


@pytest.mark.parametrize(("lines", "cause"), [(50_000, "the connection to Kubernetes was too slow"), (3, None)])
async def test_a_slow_log_is_cut_but_keeps_its_last_lines_and_the_result(world, monkeypatch, lines, cause):
    first = await world.start(command=f"seq {lines}; exit 3")
    await world.wait_for_end(first)
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", -1)
    run = world.follow(first.handle)
    assert await world.wait_for_end(run) == RunEnd(3, missing_output=cause)
    whole, (head, mark, tail) = first.output["stdout"], run.output["stdout"].partition(b"[... lines were cut ...]\n")
    assert (whole.startswith(head), whole.endswith(tail), bool(mark)) == (True, True, bool(cause))
    assert (tail or head).count(b"\n") == min(lines, 100)


async def test_a_missing_program_is_named(world):
    end = await world.wait_for_end(await world.start(command=["make-report", "--key=hunter2"], env={"APP": "report"}))
    assert '"make-report": executable file not found' in end.failure
    assert end.missing_output is None
