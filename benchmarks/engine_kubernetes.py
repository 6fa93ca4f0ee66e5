"""The engine of the ``kubernetes-job`` scenario: a real apiserver and its etcd.

There is no controller manager, so no pod is created. The benchmark completes the Jobs itself.
"""

import json
import runpy
import shutil
import threading
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from pathlib import Path

from harness import create_directory, find_free_ports
from runners import Engine

_CLUSTER = Path(__file__).parents[1] / "plugins/cronstable-k8s/tests/servers/cluster.py"
_POD = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}}
_COMPLETE = {
    "startTime": "2027-01-01T00:00:00Z",
    "completionTime": "2027-01-01T00:00:00Z",
    "conditions": [{"type": kind, "status": "True"} for kind in ("SuccessCriteriaMet", "Complete")],
}


class _Jobs:
    """Creates, counts and completes Jobs with the official client."""

    def __init__(self, kubeconfig: str) -> None:
        kubernetes = import_module("kubernetes")
        self._api = kubernetes.client.BatchV1Api(kubernetes.config.new_client_from_config(kubeconfig))
        self._unfinished: list[str] = []
        self.received = 0
        threading.Thread(target=self._count, daemon=True).start()

    def _count(self) -> None:
        """Count new Jobs until the apiserver stops. It ends every watch, so each continues where the last one ended."""
        version = "0"
        with suppress(import_module("urllib3").exceptions.HTTPError):
            while True:
                for line in self._api.list_namespaced_job(
                    "default", watch=True, resource_version=version, timeout_seconds=60, _preload_content=False
                ):
                    event = json.loads(line)
                    metadata = event["object"]["metadata"]
                    version = metadata["resourceVersion"]
                    if event["type"] == "ADDED":
                        self._unfinished.append(metadata["name"])
                        self.received += 1

    def create(self, count: int) -> None:
        for _ in range(count):
            job = {"metadata": {"name": f"bare-{uuid.uuid4().hex}"}, "spec": {"backoffLimit": 0, "template": _POD}}
            self._api.create_namespaced_job("default", job)

    def finish(self) -> None:
        while self._unfinished:
            if not (name := self._unfinished.pop()).startswith("bare-"):
                self._api.patch_namespaced_job_status(name, "default", {"status": _COMPLETE})


@contextmanager
def open_engine() -> Iterator[Engine]:
    """Start the servers. Finished Jobs stay, as they do for an hour in a cluster."""
    with create_directory() as directory, ExitStack() as stack:
        cluster = runpy.run_path(str(_CLUSTER))["Cluster"](
            directory, shutil.which("kube-apiserver"), find_free_ports(3)
        )
        stack.callback(cluster.stop)
        cluster.start_etcd()
        cluster.start_apiserver()
        cluster.wait_ready()
        kubeconfig = str(cluster.kubeconfig())
        jobs = _Jobs(kubeconfig)
        yield Engine(
            job={"kubernetesJob": {"image": "busybox", "kubeconfig": kubeconfig}},
            run_bare_loop=jobs.create,
            count_received=lambda: jobs.received,
            finish_runs=jobs.finish,
        )
