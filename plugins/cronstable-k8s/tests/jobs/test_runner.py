"""The runner starts, follows and stops Jobs, and explains how they end."""

import json
from contextlib import nullcontext

import pytest
import trustme
import yaml
from cronstable_k8s.jobs.client import MAX_LOG_STREAMS
from cronstable_k8s.jobs.spec import name_job

from cronstable.api import HttpResponse, Occurrence, RunEnd, RunnerUnavailable, StartRefused, StartRequest
from cronstable.testing.runner_contract import RunnerContract

pytestmark = pytest.mark.slow

only_stand_in = pytest.mark.parametrize("plane", ["stand-in"], indirect=True)
only_real = pytest.mark.parametrize(
    "plane", [pytest.param("real", marks=[pytest.mark.integration, pytest.mark.kubernetes])], indirect=True
)

POD = {"spec": {"containers": [{"name": "main", "image": "app:1"}], "restartPolicy": "Never"}}
WITH_INIT = {"spec": POD["spec"] | {"initContainers": [{"name": "setup", "image": "app:1"}]}}


def ended(code, reason="Error", message=""):
    return {"terminated": {"exitCode": code, "reason": reason, "message": message}}


def waiting(reason, message=""):
    return {"waiting": {"reason": reason, "message": message}}


def condition(kind, status, reason, message):
    return {"conditions": [{"type": kind, "status": status, "reason": reason, "message": message}]}


class TestContract(RunnerContract):
    @pytest.fixture
    def harness(self, harness, monkeypatch):
        """Start the pods when they are counted, because no kubelet does."""

        async def count_running(count=harness.count_running):
            number = await count()
            for pod in harness.list_active_pods():
                harness.kubelet.start(pod)
            return number

        monkeypatch.setattr(harness, "count_running", count_running)
        return harness


@pytest.mark.anyio
async def test_a_pod_on_a_silent_node_is_not_known_to_live(harness):
    run = await harness.start()
    for ready in (True, False):
        conditions = [{"type": "Ready", "status": str(ready)}, {"type": "ContainersReady", "status": "True"}]
        harness.kubelet.set_status(await harness.find_pod(), "Running", [RUNNING], conditions=conditions)
        assert await run.runner.is_run_alive(run.handle) is ready


@pytest.mark.parametrize(
    ("states", "status", "code", "failure"),
    [
        ([ended(3, message="private")], {}, 3, None),
        ([ended(137, "OOMKilled")], {}, 137, "container main ran out of memory (OOMKilled)"),
        (
            [ended(137)],
            {"reason": "Evicted", "message": "Low on\ndisk."},
            137,
            "the pod was evicted from its node (Evicted): Low on disk.",
        ),
        (
            [ended(143)],
            condition("DisruptionTarget", "True", "PreemptionByScheduler", ""),
            143,
            "the pod was evicted from its node (PreemptionByScheduler)",
        ),
        ([], {}, 1, "the pod failed without an exit code"),
        ([], {"reason": "OutOfcpu"}, 1, "the node ended or rejected the pod (OutOfcpu)"),
        ([ended(128, "StartError", "A=hunter2")], {}, 128, "container main could not start (StartError): A=[redacted]"),
        ([ended(2), waiting("PodInitializing")], {}, 2, "init container setup exited with code 2"),
    ],
)
def test_every_follower_explains_a_failure(play, states, status, code, failure):
    @play
    async def _(world):
        run = await world.start(variables={"A": "hunter2"}, podTemplate=WITH_INIT if len(states) > 1 else POD)
        world.kubelet.set_status(await world.find_pod(), "Failed", states, **status)
        assert await world.wait_for_end(run) == RunEnd(code, failure)
        assert await world.wait_for_end(world.follow(run.handle)) == run.end


@pytest.mark.parametrize(
    ("states", "status", "reason"),
    [
        ([waiting("ImagePullBackOff", "denied")], {}, "the image app:1 cannot be pulled (ImagePullBackOff): denied"),
        ([waiting("CreateContainerConfigError")], {}, "container main cannot be created (CreateContainerConfigError)"),
        (
            [],
            condition("PodScheduled", "False", "Unschedulable", "0/3"),
            "no node can take the pod (Unschedulable): 0/3",
        ),
        ([waiting("ContainerCreating")], {}, "the pod has not started"),
    ],
)
def test_a_stuck_pod_fails_the_run_and_cannot_start_later(play, states, status, reason):
    @play
    async def _(world):
        manifest = {"kind": "Job", "spec": {"backoffLimit": 3, "template": POD}}
        run = await world.start(startTimeout=3, manifest=manifest)
        world.kubelet.set_status(await world.find_pod(), "Pending", states, **status)
        assert await world.wait_for_end(run) == RunEnd(1, f"not started within 3 s: {reason}")
        assert all("deletionTimestamp" in pod["metadata"] for pod in world.list_active_pods())
        assert await world.wait_for_end(await world.start(manifest=manifest)) == run.end
        await world.until(lambda: not world.list_unfinished() and not world.list_active_pods())


SIDECAR = {"name": "proxy", "image": "proxy:1", "restartPolicy": "Always"}
WITH_SIDECAR = {"spec": POD["spec"] | {"initContainers": [{"name": "setup", "image": "app:1"}, SIDECAR]}}
CRASHED = {"started": False, "lastState": ended(2)}
RUNNING = {"running": {}}


def set_sidecar(world, pod, state, details):
    """Report a sidecar behind an init container that has succeeded at its second try."""
    statuses = [
        {"name": "setup", "state": ended(0), "lastState": ended(1)},
        {"name": "proxy", "state": state, **details},
    ]
    path = f"{world.core}/pods/{pod['metadata']['name']}/status"
    world.call("PATCH", path, {"status": {"initContainerStatuses": statuses}})


@pytest.mark.parametrize(
    ("state", "details", "reason"),
    [
        (waiting("CrashLoopBackOff"), CRASHED, "sidecar proxy keeps crashing (Error, code 2)"),
        (RUNNING, CRASHED, "sidecar proxy keeps crashing (Error, code 2)"),
        (RUNNING, {"started": False}, "sidecar proxy has not passed its startup probe"),
        (RUNNING, {"started": True}, "the pod has not started"),
    ],
)
def test_a_sidecar_is_no_progress(play, state, details, reason):
    @play
    async def _(world):
        run = await world.start(startTimeout=3, podTemplate=WITH_SIDECAR)
        set_sidecar(world, await world.find_pod(), state, details)
        assert (await world.wait_for_end(run)).failure == f"not started within 3 s: {reason}"


@only_stand_in
@pytest.mark.parametrize("phase", ["Pending", "Running"])
def test_a_crashing_sidecar_does_not_stop_a_container_that_works(play, phase):
    @play
    async def _(world):
        run, pod = await world.start(startTimeout=3, podTemplate=WITH_SIDECAR), await world.find_pod()
        world.kubelet.set_status(pod, phase, [ended(0), RUNNING, RUNNING])
        set_sidecar(world, pod, waiting("CrashLoopBackOff"), CRASHED)
        await world.sleep(60)
        assert run.end is None


@only_stand_in
def test_a_refused_pod_fails_the_run_at_once(play):
    @play
    async def _(world):
        world.server._create_pod = lambda *_: False
        run = await world.start(startTimeout=None)
        message = 'is forbidden: violates PodSecurity "restricted:latest": must set securityContext.runAsNonRoot=true'
        event = {"metadata": {"name": "e"}, "involvedObject": {"name": run.handle.split("/")[1]}, "message": message}
        world.call("POST", f"{world.core}/events", event)
        await world.sleep(2)
        assert run.end.failure.endswith(f"`securityContext: {{runAsNonRoot: true}}`: {message}")
        assert world.list_unfinished() == []


@only_real
def test_the_settings_that_a_refusal_names_satisfy_pod_security(play):
    @play
    async def _(world):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        world.call("PATCH", world.core, {"metadata": {"labels": labels}})
        failure = (await world.wait_for_end(await world.start())).failure
        assert failure.startswith("no pod was created, because Pod Security refuses it; give each container")
        await world.until(lambda: not world.list_unfinished())
        container = {"name": "main", **yaml.safe_load(failure.split("`")[1])}
        run = await world.start("second", podTemplate={"spec": {"containers": [container]}})
        await world.finish(run.handle, 0, b"")
        assert await world.wait_for_end(run) == RunEnd()


@only_real
@pytest.mark.parametrize("rule", ["quota", "LimitRange"])
def test_a_pod_with_the_wrong_resources_fails_at_once(play, rule):
    @play
    async def _(world):
        if rule == "quota":
            await limit(world, {"limits.cpu": "9"})
        else:
            spec = {"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]}
            world.call("POST", f"{world.core}/limitranges", {"metadata": {"name": "small"}, "spec": spec})
        end = await world.wait_for_end(await world.start(resources={"limits": {"memory": "2Gi"}}))
        assert end.failure.startswith("no pod was created, because the namespace needs other `resources`: ")


async def limit(world, hard):
    world.call("POST", f"{world.core}/resourcequotas", {"metadata": {"name": "full"}, "spec": {"hard": hard}})
    status = {"hard": hard, "used": dict.fromkeys(hard, "0")}
    world.call("PATCH", f"{world.core}/resourcequotas/full/status", {"status": status})
    await world.sleep(0.5)


@pytest.mark.parametrize("cause", ["the namespace's quota is full", "the service account does not exist"])
def test_a_job_without_a_pod_names_the_cause(play, cause):
    @play
    async def _(world):
        if "quota" in cause:
            await limit(world, {"pods": "0"})
        run = await world.start(startTimeout=3, **({} if "quota" in cause else {"serviceAccountName": "nobody"}))
        assert f"3 s: no pod was created, because {cause}: " in (await world.wait_for_end(run)).failure
        await world.until(lambda: not world.list_unfinished())


@only_stand_in
def test_a_pod_that_recovers_is_logged_once_and_has_no_time_limit(play):
    @play
    async def _(world):
        run, pod = await world.start(startTimeout=100, command="true"), await world.find_pod()
        world.kubelet.set_status(pod, "Pending", [waiting("ErrImagePull")])
        await world.sleep(90)
        with world.outage():
            world.kubelet.start(pod)
            await world.sleep(30)
        await world.sleep(300)
        world.kubelet.finish(pod)
        assert await world.wait_for_end(run) == RunEnd()
        assert str(world.host.log_lines).count("is waiting: the image app:1 cannot be pulled") == 1


@only_stand_in
def test_a_stuck_job_is_not_reported_until_it_can_be_stopped(play):
    async def scenario(world):
        run = await world.start()
        world.kubelet.set_status(await world.find_pod(), "Pending", [waiting("InvalidImageName")])
        await world.sleep(30)
        assert run.end is None
        assert 'cannot patch resource "jobs"' in str(world.host.log_lines)
        world.server.rights.add(("jobs", "delete"))
        assert (await world.wait_for_end(run)).failure == "the image app:1 cannot be pulled (InvalidImageName)"
        assert world.list_unfinished() == []

    play(scenario, edit_role=(", patch", ""))


@only_stand_in
def test_a_pod_that_is_created_during_the_stop_is_deleted(play):
    @play
    async def _(world):
        world.server._control = lambda space, name: None
        run = await world.start(startTimeout=3)
        await world.sleep(4)
        (job,) = world.call("GET", world.jobs)["items"]
        assert world.server._create_pod(world.namespace, job["metadata"]["name"], job["spec"]["template"])
        assert (await world.wait_for_end(run)).failure.endswith("no pod was created")
        assert world.list_active_pods() == []


def test_a_deadline_does_not_hide_the_obstacle(play):
    @play
    async def _(world):
        run = await world.start()
        world.kubelet.set_status(await world.find_pod(), "Pending", [waiting("ImagePullBackOff", "denied")])
        await world.sleep(1)
        world.call("PATCH", f"{world.jobs}/{world.list_unfinished()[0]}", {"spec": {"activeDeadlineSeconds": 0}})
        assert "activeDeadlineSeconds (DeadlineExceeded)" in (await world.wait_for_end(run)).failure
        assert run.output["stderr"] == b"the image app:1 cannot be pulled (ImagePullBackOff): denied\n"


@pytest.mark.parametrize("kind", ["Job", "pod"])
def test_a_deletion_by_hand_fails_the_run(play, kind):
    @play
    async def _(world):
        run, pod = await world.start(), await world.find_pod()
        world.kubelet.write(pod, b"one")
        world.kubelet.start(pod)
        await world.until(lambda: run.output["stdout"])
        paths = {
            "Job": f"{world.jobs}/{world.list_unfinished()[0]}",
            "pod": f"{world.core}/pods/{pod['metadata']['name']}",
        }
        world.call("DELETE", paths[kind], {"propagationPolicy": "Background"})
        assert (await world.wait_for_end(run)).failure.startswith(f"the {kind} was deleted")
        assert world.list_active_pods() == []


def test_a_cancelled_run_lasts_for_its_grace_period(play):
    @play
    async def _(world):
        run = await world.start()
        world.kubelet.start(await world.find_pod())
        await run.runner.cancel(run.handle, 100)
        await world.sleep(3)
        assert (run.end, (await world.find_pod())["metadata"]["deletionGracePeriodSeconds"]) == (None, 100)
        assert sum("watch=" in url for url in world.http.streams) == 2
        assert sum("/jobs?label" in url for _, url in world.http.requests) == 1
        await run.runner.cancel(run.handle, 0)
        assert (await world.wait_for_end(run)).exit_code


def test_an_explicit_backoff_limit_gives_one_run_with_the_logs_of_all_containers(play):
    @play
    async def _(world):
        run = await world.start(manifest={"kind": "Job", "spec": {"backoffLimit": 1, "template": WITH_INIT}})
        for code, phase in ((1, "Failed"), (0, "Succeeded")):
            pod = await world.find_pod()
            world.kubelet.write(pod, b"ready", "setup")
            world.kubelet.write(pod, phase.encode())
            world.kubelet.set_status(pod, phase, [ended(0), ended(code)])
        assert await world.wait_for_end(run) == RunEnd()
        assert run.output["stdout"] == b"[setup] ready\n[main] Failed\n[setup] ready\n[main] Succeeded\n"


def test_a_broken_log_continues_without_gaps_or_repeats(play):
    @play
    async def _(world):
        run, pod = await world.start(), await world.find_pod()
        world.kubelet.write(pod, b"same\nsame\n\n\xff")
        world.kubelet.start(pod)
        await world.until(lambda: b"\xff" in run.output["stdout"])
        with world.outage():
            world.kubelet.write(pod, b"same")
            await world.sleep(2)
            world.kubelet.write(pod, b"last")
            world.kubelet.finish(pod)
            await world.sleep(1)
        assert await world.wait_for_end(run) == RunEnd()
        assert run.output["stdout"] == b"same\nsame\n\n\xff\nsame\nlast\n"


@pytest.mark.parametrize(
    ("edit", "code", "output", "warning"),
    [
        ((" watch,", ""), 3, b"one\n", "[]"),
        (("pods/log", "other"), 3, b"", 'cannot get resource "pods/log"'),
        (("[pods]", "[other]"), 3, b"", 'cannot list resource "pods"'),
        (("get, list, watch", "get"), 3, b"one\n", 'cannot list resource "jobs"'),
    ],
)
def test_a_smaller_role_still_gives_the_result(play, edit, code, output, warning):
    async def scenario(world):
        run = await world.start()
        await world.sleep(1)
        await world.finish(run.handle, 3, b"one\n")
        assert ((await world.wait_for_end(run)).exit_code, run.output["stdout"]) == (code, output)
        assert str(world.host.log_lines).count(warning) == 1

    play(scenario, edit_role=edit)


def test_any_job_name_gives_a_job_of_its_own(play):
    @play
    async def _(world):
        for name in ("x" * 300, "x" * 301, "日本語", "--", "A_b.c/d", "a" * 23 + " b"):
            await world.start(name)
        assert await world.count_running() == 6


def test_the_jobs_of_others_are_not_adopted(play):
    @play
    async def _(world):
        occurrence = Occurrence("taken", "taken", 0, 0)
        world.call("POST", world.jobs, {"metadata": {"name": name_job(occurrence, "")}, "spec": {"template": POD}})
        with pytest.raises(StartRefused, match="was not created by cronstable"):
            await world.start("taken")
        assert await world.runner().find(occurrence) is None
        first = await world.start(variables={"CRONSTABLE_NODE": "a"})
        assert (await world.start(variables={"CRONSTABLE_NODE": "b"})).handle == first.handle
        for difference in ({"image": "other"}, {"variables": {"STAGE": "test"}}):
            with pytest.raises(StartRefused, match="set `deploymentId`"):
                await world.start(**difference)
        assert (await world.start(deploymentId="test")).handle != first.handle


@only_stand_in
@pytest.mark.parametrize(
    ("status", "details", "error"),
    [
        *((status, {}, StartRefused) for status in (307, 401, 403, 422, 429)),
        *((status, {}, RunnerUnavailable) for status in (408, 500, 504)),
        (409, {"reason": "Conflict"}, StartRefused),
        (500, {"message": 'failed calling webhook "policy": '}, StartRefused),
    ],
)
def test_a_refusal_is_told_from_a_doubt_and_quotes_no_secret(play, status, details, error):
    @play
    async def _(world):
        message = details.get("message", "") + 'denied: "hunter\\"2" --key=hunter3'
        body, before = {"kind": "Status", **details, "message": message}, world.host.clock.now().boot
        world.http.intercept = lambda method, *_: (
            method == "POST" and HttpResponse(status, {}, json.dumps(body).encode())
        )
        with pytest.raises(error, match=r'denied: "\[redacted\]" \[redacted\]'):
            await world.start(env={"A": 'hunter"2'}, args=["--key=hunter3"])
        assert world.host.clock.now().boot < before + 30


@only_stand_in
@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ([ConnectionRefusedError] * 2, None),
        ([ConnectionRefusedError] * 3, StartRefused),
        ([ConnectionRefusedError, ConnectionResetError], RunnerUnavailable),
        ([TimeoutError], RunnerUnavailable),
    ],
)
def test_a_request_that_was_not_sent_is_repeated_and_leaves_no_doubt(play, errors, expected):
    @play
    async def _(world):
        left = list(errors)

        def fail(*_):
            if left:
                raise left.pop(0)

        world.http.intercept = fail
        with pytest.raises(expected) if expected else nullcontext():
            await world.start()
        assert len(world.list_unfinished()) == (expected is None)


CREDENTIAL = json.dumps({"apiVersion": "v1", "kind": "ExecCredential", "status": {"token": "unused"}})


@only_real
@pytest.mark.parametrize("user", [{}, {"exec": {"apiVersion": "v1", "command": "echo", "args": [CREDENTIAL]}}])
def test_an_untrusted_apiserver_leaves_no_doubt(play, user):
    @play
    async def _(world):
        config = yaml.safe_load(world.kubeconfig.read_text())
        world.kubeconfig.with_name("other.pem").write_bytes(trustme.CA().cert_pem.bytes())
        config["clusters"][0]["cluster"]["certificate-authority"] = "other.pem"
        config["users"][0]["user"] = user or config["users"][0]["user"]
        world.kubeconfig.write_text(json.dumps(config))
        with pytest.raises(StartRefused, match=r"cannot be reached .*CERTIFICATE_VERIFY_FAILED"):
            await world.start()


@only_real
def test_a_webhook_that_is_down_leaves_no_doubt(play, free_ports):
    @play
    async def _(world):
        hook = {
            "name": "policy.example.com",
            "clientConfig": {"url": f"https://127.0.0.1:{free_ports(1)[0]}"},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": world.namespace}},
            "rules": [{"apiGroups": ["batch"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["jobs"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        world.call("POST", path, {"metadata": {"name": world.namespace}, "webhooks": [hook]})
        with pytest.raises(StartRefused, match=r"refused the Job \(500\).*failed calling webhook"):  # noqa: PT012 - the apiserver loads the webhook with a delay
            for i in range(100):
                await world.start(f"job-{i}")


@only_stand_in
def test_a_short_refusal_of_the_credentials_costs_no_run(play):
    @play
    async def _(world):
        answers = [HttpResponse(401, {}, b"")] * 2
        world.http.intercept = lambda method, *_: method == "POST" and answers and answers.pop()
        await world.start()
        assert (answers, await world.count_running()) == ([], 1)


@only_stand_in
def test_throttling_a_rotated_token_and_an_expired_watch_lose_no_run(play):
    @play
    async def _(world):
        answers, before = [HttpResponse(429, {"retry-after": "7"}, b"busy")], world.host.clock.now().boot
        world.http.intercept = lambda *_: answers and answers.pop()
        run = await world.start()
        assert world.host.clock.now().boot >= before + 7
        world.kubeconfig.write_text(world.kubeconfig.read_text().replace("first", "second"))
        world.http.intercept = lambda _, url, headers: (
            "first" in headers["authorization"] and HttpResponse(401, {}, b"")
        )
        for name in "abcd":
            world.tasks.start_soon(world.start, name)
        await world.sleep(1)
        assert await world.count_running() == 5
        world.kubelet.finish(await world.find_pod(run.handle), 4)
        world.server.compact()
        assert await world.wait_for_end(run) == RunEnd(4)


@only_stand_in
def test_many_runs_share_two_watches_which_end_when_idle(play):
    @play
    async def _(world):
        runs = [await world.start(f"job-{i}") for i in range(300)]
        assert sum(method != "POST" for method, _ in world.http.requests) == 2
        world.kubelet.advance(world.namespace, 0)
        world.server.compact()
        await world.until(lambda: all(run.output["stdout"] for run in runs))
        assert sum("watch=" in url for url in world.http.streams) == 2
        assert len(world.http.streams) == 2 + MAX_LOG_STREAMS
        world.kubelet.advance(world.namespace, 0)
        await world.until(lambda: all(run.end == RunEnd() for run in runs))
        assert {run.output["stdout"].count(b"\n") for run in runs} == {2}
        shared = await world.clusters.open_namespace(None, world.namespace)
        assert not any(mirror.get(run.handle.split("/")[1]) for run in runs for mirror in (shared.jobs, shared.pods))
        world.kubelet.remove_deleted = lambda namespace: None
        await world.sleep(130)
        assert world.http.streams == []


@only_stand_in
def test_a_file_is_read_at_each_start(play, tmp_path):
    @play
    async def _(world):
        path, request = tmp_path / "pod.json", StartRequest(Occurrence("job", "id"))
        path.write_text(json.dumps(POD))
        runner = world.runner(fromFile=str(path))
        path.write_text("spec: [")
        with pytest.raises(StartRefused, match="line 1 is not valid"):
            await runner.start(request)
        path.write_text(json.dumps(WITH_INIT))
        await runner.start(request)
        assert "initContainers" in (await world.find_pod())["spec"]


@only_real
def test_the_apiserver_refuses_a_misspelt_key_and_a_job_beyond_the_quota(play):
    @play
    async def _(world):
        with pytest.raises(StartRefused, match=r"unknown field .*nodeSelektor"):
            await world.start(podTemplate={"spec": POD["spec"] | {"nodeSelektor": {}}})
        await limit(world, {"count/jobs.batch": "1"})
        assert (await world.start()).handle == (await world.start()).handle
        with pytest.raises(StartRefused, match="because the namespace's quota is full"):
            await world.start("second")


@only_real
def test_a_huge_line_loses_only_its_middle(play):
    @play
    async def _(world):
        run = await world.start()
        await world.finish(run.handle, 0, b"one\n" + b"x" * (2 << 20) + b"y\nlast")
        assert await world.wait_for_end(run) == RunEnd()
        assert bytes(run.output["stdout"]).replace(b"x", b"") == b"one\n [.... left out ...] y\nlast\n"


@only_real
def test_a_cancelled_suspended_job_is_cleaned_up(play):
    @play
    async def _(world):
        run = await world.start(startTimeout=2, manifest={"kind": "Job", "spec": {"suspend": True, "template": POD}})
        await world.sleep(3)
        await run.runner.cancel(run.handle, 0)
        assert (await world.wait_for_end(run)).failure == "the Job was cancelled"
        world.call("PATCH", f"{world.jobs}/{run.handle.split('/')[1]}", {"spec": {"ttlSecondsAfterFinished": 1}})
        await world.until(lambda: not world.call("GET", world.jobs)["items"])
        assert "SuccessfulCreate" not in str(world.call("GET", f"{world.core}/events"))


@only_real
def test_a_credential_program_works_with_many_streams(play):
    @play
    async def _(world):
        config, version = yaml.safe_load(world.kubeconfig.read_text()), "client.authentication.k8s.io/v1"
        answer = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": config["users"][0]["user"]})
        config["users"][0]["user"] = {"exec": {"apiVersion": version, "command": "echo", "args": [answer]}}
        world.kubeconfig.write_text(json.dumps(config))
        first, *others = [await world.start(name) for name in "abcde"]
        assert await world.count_running() == 5
        world.kubelet.advance(world.namespace, 0)
        await world.until(lambda: all(run.output["stdout"] for run in others))
        await first.runner.cancel(first.handle, 0)
        world.kubelet.advance(world.namespace, 0)
        assert [await world.wait_for_end(run) for run in others] == [RunEnd()] * 4
        assert (await world.wait_for_end(first)).exit_code
        assert world.http.requests == world.host.log_lines == []
