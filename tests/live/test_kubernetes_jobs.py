"""Real daemons run Kubernetes Jobs: alone on the stand-in, and through kills on a real control plane."""

import json
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import httpx
import pytest
import yaml
from cronstable_k8s.jobs.spec import name_job

from cronstable.api import Occurrence
from tests.integration.daemon import wait_until
from tests.live.backends import KUBE_APISERVER, load_support
from tests.live.fleet import ROUNDS

pytestmark = pytest.mark.integration

REPO = Path(__file__).parents[2]
SUPPORT = REPO / "plugins/cronstable-k8s/tests/jobs"


def test_a_daemon_without_a_cluster_times_out_retries_and_shows_logs(make_fleet, tmp_path, free_ports):
    kubeconfig = tmp_path / "kubeconfig"
    job = {"schedule": "@reboot", "captureStdout": True, "kubernetesJob": {"image": "a", "kubeconfig": str(kubeconfig)}}
    stuck = {"kubernetesJob": job["kubernetesJob"] | {"serviceAccountName": "missing"}, "executionTimeout": 1}
    retry = {"maximumRetries": 1, "initialDelay": 0, "maximumDelay": 1, "backoffMultiplier": 1}
    (node,) = make_fleet(1).nodes
    jobs = [job | {"name": "good"}, job | stuck | {"name": "stuck", "onFailure": {"retry": retry}}]
    node.config.write_text(json.dumps({"jobs": jobs}))
    options = [f"--port={free_ports(1)[0]}", f"--kubeconfig={kubeconfig}", "--seconds=1"]
    with subprocess.Popen([sys.executable, SUPPORT / "jobserver.py", *options], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.readline() == b"ready\n"
            node.start()
            wait_until(lambda: "[good stdout] done" in node.log.read_text(), 60, "the pod's log")
            wait_until(lambda: node.log.read_text().count("failed: timed out after 1 s") == 2, 60, "two attempts")
            node.send(signal.SIGTERM)
            assert node.wait(30) == 0
        finally:
            server.kill()
    assert "may still be going" not in node.log.read_text()
    assert "[stuck stderr] no pod was created, because the service account does not exist" in node.log.read_text()


@pytest.fixture
def plane(tmp_path, free_ports):
    """A control plane on which each pod succeeds after 13 s, so that a run is active at all times."""
    if not KUBE_APISERVER:
        pytest.skip("kube-apiserver is not installed: make test-kubernetes")
    start, done = load_support("k8s", "jobs/control_plane.py")["open_control_plane"], threading.Event()

    def play_kubelet():
        while not done.wait(0.5):
            plane.kubelet.advance("default", 13)

    with start(tmp_path, KUBE_APISERVER, free_ports(4)) as plane, ThreadPoolExecutor(1) as pool:
        kubelet = pool.submit(play_kubelet)
        yield plane
        done.set()
        kubelet.result()


def read_variables(pod):
    return {one["name"].removeprefix("CRONSTABLE_"): one.get("value") for one in pod["spec"]["containers"][0]["env"]}


def test_a_second_start_for_a_scheduled_time_gets_a_job_of_its_own(plane, make_fleet):
    roles = yaml.safe_load_all((REPO / "example/kubernetes/rbac-jobs.yaml").read_text())
    section = {"image": "a", "kubeconfig": str(plane.create_account("default", roles))}
    (node,) = make_fleet(1).nodes
    url = f"http://127.0.0.1:{node.port}"
    job = {"name": "job", "schedule": "*/5 * * * * * *", "kubernetesJob": section}
    node.config.write_text(json.dumps({"jobs": [job], "web": {"listen": [url], "scheduledAtHeader": "X-Time"}}))
    node.start()
    wait_until(lambda: plane.kubelet.list_pods("default"), 60, "a scheduled run")
    first = plane.kubelet.list_pods("default")[0]
    variables = read_variables(first)
    assert (variables["SCHEDULED_DATE"], variables["TIMEZONE"]) == (variables["SCHEDULED_AT"][:10], "UTC")
    at = int(datetime.fromisoformat(variables["SCHEDULED_AT"]).timestamp())
    assert first["metadata"]["labels"]["job-name"] == name_job(Occurrence("job", variables["OCCURRENCE_ID"], 0, at), "")

    def find_pods(run_id):
        pods = [pod for pod in plane.kubelet.list_pods("default") if pod["status"]["phase"] == "Running"]
        return [pod for pod in pods if read_variables(pod)["RUN_ID"] == run_id]

    def read_codes():
        return {row["run_id"]: row["exit_code"] for row in client.get("/jobs/job/runs").json()["runs"]}

    def finish(run_id, code):
        wait_until(lambda: find_pods(run_id), 60, "the run's own pod")
        plane.kubelet.finish(*find_pods(run_id), code)
        wait_until(lambda: run_id in read_codes(), 60, "the run's end")
        assert read_codes()[run_id] == code

    headers = {"X-Time": variables["SCHEDULED_AT"], "accept": "application/json"}
    with httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=30) as client:
        finish(variables["RUN_ID"], 3)
        finish(client.post("/jobs/job/start", json={}).json()["run_id"], 4)


def test_each_occurrence_has_one_job_whose_end_the_next_leader_records(plane, make_fleet):
    texts = [(REPO / f"example/kubernetes/{name}.yaml").read_text() for name in ("deployment", "rbac-jobs")]
    roles = [item for text in texts for item in yaml.safe_load_all(text) if item["kind"].startswith("Role")]
    access = {"kubeconfig": str(plane.create_account("default", roles))}
    lease = access | {
        "leaseDurationSeconds": 8,
        "renewDeadlineSeconds": 6,
        "retryPeriodSeconds": 1,
        "clientLibrary": "http",
    }
    job = {
        "name": "job",
        "schedule": "*/10 * * * * * *",
        "captureStdout": True,
        "kubernetesJob": access | {"image": "a"},
    }
    fleet = make_fleet(
        backend_of=lambda i: f"  backend: kubernetes\n  kubernetes: {json.dumps(lease)}\n",
        jobs=f"  - {json.dumps(job)}\n",
    )
    outcomes, unknown = {}, set()

    def has_recorded(node, run_ids):
        threading.Event().wait(0.3)
        rows = httpx.get(f"http://127.0.0.1:{node.port}/jobs/job/runs", trust_env=False, timeout=30).json()["runs"]
        for row in rows:
            if row["skip_reason"] == "fate-unknown":
                unknown.add(datetime.fromisoformat(row["scheduled_at"]).timestamp())
            else:
                outcomes.setdefault(row["run_id"], set()).add(row["outcome"])
        return set(run_ids) <= {row["run_id"] for row in rows}

    def kill_once():
        fleet.heal()
        fleet.wait_until_whole(60)
        started = len(plane.kubelet.started_at)
        wait_until(lambda: len(plane.kubelet.started_at) > started, 60, "the next pod")
        (old,) = fleet.leaders()
        has_recorded(old, ())
        old.kill()
        pods = [pod for pod in plane.kubelet.list_pods("default") if pod["status"]["phase"] == "Running"]
        assert pods
        wait_until(fleet.leaders, 60, "a new leader")
        (new,) = fleet.leaders()
        run_ids = [read_variables(pod)["RUN_ID"] for pod in pods]
        wait_until(lambda: has_recorded(new, run_ids), 60, "the ends in the new leader's history")
        assert all(f"pod {pod['metadata']['name']} started" in new.log.read_text() for pod in pods)
        return new

    leader = [kill_once() for _ in range(ROUNDS)][-1]
    jobs = plane.call("GET", "/apis/batch/v1/namespaces/default/jobs")["items"]
    runs = [read_variables(one["spec"]["template"]) for one in jobs]
    times = sorted(int(datetime.fromisoformat(run["SCHEDULED_AT"]).timestamp()) for run in runs)
    assert times == list(range(times[0], times[-1] + 1, 10))
    wait_until(
        lambda: has_recorded(leader, {run["RUN_ID"] for run in runs} - outcomes.keys()), 60, "the end of every run"
    )
    assert set().union(*outcomes.values()) == {"success"}
    # A new cluster skips an occurrence that falls into its first seconds.
    assert unknown <= {times[0] - 10}
    assert not any("kubernetesJob: " in node.log.read_text() for node in fleet.nodes)
    print(f"{ROUNDS} kills, {len(jobs)} Jobs")
