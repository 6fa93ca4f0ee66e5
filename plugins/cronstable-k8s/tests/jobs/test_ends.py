"""Evictions and timeouts, on simulated pods. ``test_pods.py`` shows that real ones behave alike."""

import os
import shutil
import signal
import subprocess

import pytest
from cronstable_k8s.jobs.settings import parse
from cronstable_k8s.jobs.spec import build_job, quote_safely

from cronstable.api import JobOptions, Occurrence, RunEnd, StartRequest

only_stand_in = pytest.mark.parametrize("plane", ["stand-in"], indirect=True)
POD = {"spec": {"containers": [{"name": "main", "image": "app:1"}]}}


def build(timeout=None, **section):
    settings = parse({"image": "app:1", **section})
    request = StartRequest(Occurrence("job", "id"), options=JobOptions(execution_timeout=timeout))
    return build_job(settings.template, "job", request, is_script=settings.is_script)


@pytest.mark.parametrize(("code", "has_policy"), [(0, True), (3, True), (0, False)])
def test_an_eviction_has_one_result_for_an_early_and_a_late_follower(play, monkeypatch, code, has_policy):
    if not has_policy:
        monkeypatch.setattr("cronstable_k8s.jobs.spec._add_failure_policy", lambda spec: None)

    @play
    async def _(world):
        monkeypatch.setattr(world.kubelet, "stop_code", code)
        run, pod = await world.start(), await world.find_pod()
        world.kubelet.write(pod, b"begun")
        world.kubelet.start(pod)
        await world.until(lambda: run.output["stdout"])
        world.kubelet.evict(pod)
        early = await world.wait_for_end(run)
        await world.until(lambda: not world.kubelet.list_pods(world.namespace))
        late = await world.wait_for_end(world.follow(run.handle))
        assert early.failure.startswith("the pod was evicted from its node (EvictionByEvictionAPI)")
        assert late.failure.startswith("the pod was evicted or deleted")
        assert late.missing_output
        assert [end.interrupted or end.exit_code for end in (early, late)] == [code or True] * 2
        assert early.interrupted == late.interrupted == (not code)


@only_stand_in
@pytest.mark.parametrize(("reason", "interrupted"), [("Evicted", True), ("DeadlineExceeded", False)])
def test_a_pod_that_its_node_ends_is_no_success(play, reason, interrupted):
    @play
    async def _(world):
        run = await world.start()
        world.kubelet.set_status(await world.find_pod(), "Failed", [{"terminated": {"exitCode": 0}}], reason=reason)
        end = await world.wait_for_end(run)
        assert (end.interrupted, reason in end.failure) == (interrupted, True)


@only_stand_in
def test_the_eviction_of_a_finished_pod_leaves_its_success(play):
    @play
    async def _(world):
        run, pod = await world.start(), await world.find_pod()
        await world.sleep(1)
        world.kubelet.finish(pod)
        world.kubelet.evict(pod)
        await world.until(lambda: not world.kubelet.list_pods(world.namespace))
        for follower in (run, world.follow(run.handle)):
            assert (await world.wait_for_end(follower)).failure is None


def test_the_timeout_becomes_a_deadline_unless_the_job_has_one():
    own = {"kind": "Job", "spec": {"activeDeadlineSeconds": 500, "template": POD}}
    jobs = [build(), build(59.5), build(60, manifest=own)]
    assert [job["spec"].get("activeDeadlineSeconds") for job in jobs] == [None, 70, 500]


def test_a_job_has_the_digest_that_a_daemon_of_2_5_expects():
    assert build(60, command="date")["metadata"]["annotations"]["cronstable.io/digest"] == "f1c9c75934d0"


@only_stand_in
def test_that_deadline_counts_as_a_timeout(play):
    @play
    async def _(world):
        run = await world.start(options=JobOptions(execution_timeout=60))
        world.kubelet.start(await world.find_pod())
        await world.sleep(1)
        world.call("PATCH", f"{world.jobs}/{world.list_unfinished()[0]}", {"spec": {"activeDeadlineSeconds": 0}})
        failure = "executionTimeout of 60 s expired; Kubernetes ended the Job"
        assert await world.wait_for_end(run) == RunEnd(-100, failure)


@only_stand_in
def test_a_job_that_ended_before_its_cancel_has_its_own_duration(play):
    @play
    async def _(world):
        run = await world.start()
        await world.sleep(5)
        await world.finish(run.handle, 0, b"")
        await world.sleep(20)
        await run.runner.cancel(run.handle, 0)
        assert round((await world.wait_for_end(world.follow(run.handle, run.runner))).duration) == 5


@pytest.mark.parametrize(("program", "shown"), [("make-report", "make-report"), ("mysql -phunter2", "[redacted]")])
def test_a_missing_program_is_named_if_it_is_one_word(program, shown):
    job = build(command=[program, "hunter2"], env={"APP": "report"})
    assert quote_safely(f'exec: "{program}": not found; hunter2', job) == f'exec: "{shown}": not found; [redacted]'


@pytest.fixture(params=["dash", "bash", "busybox"])
def start_script(request, tmp_path):
    """Return a function that starts a ``command`` string as process 1, as a container does."""
    unshare = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    if not all(map(shutil.which, (request.param, "unshare"))) or subprocess.call([*unshare, "true"]):
        pytest.skip(f"this needs {request.param}, and the right to create namespaces")
    (shell := tmp_path / "sh").symlink_to(shutil.which(request.param))

    def start(script):
        command = build(command=script)["spec"]["template"]["spec"]["containers"][0]["command"]
        expanded = [shell if word == "/bin/sh" else word.replace("$$", "$") for word in command]
        return subprocess.Popen(["timeout", "-sKILL", "60", *unshare, *expanded], stdout=subprocess.PIPE, bufsize=0)

    return start


def find_child(pid):
    return int(subprocess.check_output(["pgrep", "-P", str(pid)]))


@pytest.mark.parametrize(("call", "code"), [("sh work", 0), ("sh -c 'sh work; echo charged'", 143)])
def test_a_stop_reaches_the_program_and_no_later_step_starts(start_script, tmp_path, call, code):
    work = 'trap "sleep 0.1; echo cleaned up; exit 0" TERM; sh -c "echo begun; exec sleep 99" & wait'
    (tmp_path / "work").write_text(work)
    with start_script(f"cd '{tmp_path}'; {call}; echo mailed") as process:
        assert process.stdout.readline() + process.stdout.readline() == b" \nbegun\n"
        os.kill(find_child(find_child(process.pid)), signal.SIGTERM)
        assert (process.stdout.read(), process.wait()) == (b"cleaned up\n", code)


def test_a_command_keeps_its_text_and_its_exit_code(start_script):
    with start_script("""printf '%s\\n' '$$ $(A) "\\' $#\nexit 7 # end""") as process:
        assert (process.stdout.read(), process.wait()) == (b' \n$$ $(A) "\\\n0\n', 7)
