"""Plays the kubelet by setting the status of pods and keeping their logs. No container starts."""

from collections import defaultdict
from datetime import UTC, datetime


class Kubelet:
    """``call(method, path, body)`` reaches the apiserver as an administrator. ``now`` returns Unix time."""

    def __init__(self, call, now, on_write=lambda: None):
        self.call, self.now, self._on_write = call, now, on_write
        self.logs = defaultdict(list)  # the newest file of each container
        self.stop_code = 143  # how a program answers SIGTERM
        self._started = {}
        self.ended = set()
        self.started_at = {}

    def list_pods(self, namespace):
        return self.call("GET", f"/api/v1/namespaces/{namespace}/pods")["items"]

    def set_status(self, pod, phase, states=(), **status):
        """Bind the pod and set its status. ``states`` has one state for each container, init containers first."""
        path, name = find_path(pod), pod["metadata"]["name"]
        if states and "nodeName" not in pod["spec"]:
            self.call("POST", f"{path}/binding", {"metadata": {"name": name}, "target": {"name": "node"}})
            pod["spec"]["nodeName"] = "node"
        states = iter(states)
        for key in ("initContainer", "container"):
            pairs = zip(pod["spec"].get(f"{key}s", ()), states, strict=False)
            status[f"{key}Statuses"] = [{"name": c["name"], "image": c["image"], "state": state} for c, state in pairs]
        if phase in ("Succeeded", "Failed"):
            self.ended.add(name)
        self.call("PATCH", f"{path}/status", {"status": {"phase": phase, **status}})

    def format_now(self):
        return f"{datetime.fromtimestamp(self.now(), UTC):%Y-%m-%dT%H:%M:%S.%f}000Z"

    def _begin(self, pod):
        """Return the time at which the pod has started. The shell of a ``command`` string then prints a first line."""
        if (name := pod["metadata"]["name"]) not in self._started:
            self._started[name] = self.format_now()
            if container := pod["metadata"].get("annotations", {}).get("cronstable.io/marked-log"):
                self.write(pod, b" ", container)
        return self._started[name]

    def start(self, pod):
        self.set_status(pod, "Running", [{"running": {"startedAt": self._begin(pod)}}])

    def finish(self, pod, code=0):
        end = {"exitCode": code, "startedAt": self._begin(pod), "finishedAt": self.format_now()}
        self.set_status(pod, "Failed" if code else "Succeeded", [{"terminated": end}])

    def evict(self, pod):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod["metadata"]["name"]}}
        self.call("POST", f"{find_path(pod)}/eviction", eviction)

    def write(self, pod, output, container="main"):
        self._begin(pod)
        stamp = f"{self.format_now()} ".encode()
        self.logs[pod["metadata"]["name"], container] += [stamp + line + b"\n" for line in output.splitlines()]
        self._on_write()

    def rotate(self, pod, container="main"):
        self.logs[pod["metadata"]["name"], container] = []
        self._on_write()

    def read_log(self, pod, container, query):
        """Yield the lines of a log, and None whenever a follower has to wait.

        At the end of a rotated file, a follower skips to the newest. It does not if it had never caught up before.
        """
        lines, is_watching = self.logs[pod, container], False
        if "limitBytes" in query:
            yield b"".join(lines)[: int(query["limitBytes"])]
            return
        sent = max(0, len(lines) - int(query.get("tailLines", len(lines))))
        while True:
            is_last = query.get("follow") != "true" or pod in self.ended
            while sent < len(lines):
                line, sent = lines[sent], sent + 1
                if line[:19].decode() >= query.get("sinceTime", "")[:19]:
                    yield line if query.get("timestamps") == "true" else line.partition(b" ")[2]
            if lines is self.logs[pod, container]:
                is_watching = True
            elif is_watching:
                lines, sent = self.logs[pod, container], 0
                continue
            if is_last:
                return
            yield None

    def remove_deleted(self, namespace):
        """End the pods that were deleted with a grace period of at most 30 s. The others ignore their signal."""
        for pod in self.list_pods(namespace):
            if 0 < pod["metadata"].get("deletionGracePeriodSeconds", 0) <= 30:
                if pod["status"]["phase"] == "Pending":
                    unknown = {"terminated": {"exitCode": 137, "reason": "ContainerStatusUnknown"}}
                    self.set_status(pod, "Failed", [unknown])
                elif pod["metadata"]["name"] not in self.ended:
                    self._stop(pod)
                self.call("DELETE", find_path(pod), {"gracePeriodSeconds": 0})

    def _stop(self, pod):
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        event = {
            "metadata": {"name": name},
            "involvedObject": {"name": name, "namespace": namespace, "fieldPath": "spec.containers{main}"},
            "reason": "Killing",
            "message": "Stopping container main",
        }
        self.call("POST", f"/api/v1/namespaces/{namespace}/events", event)
        self.finish(pod, self.stop_code)

    def advance(self, namespace, seconds):
        """Start new pods, and let those succeed that have run for ``seconds``."""
        self.remove_deleted(namespace)
        for pod in self.list_pods(namespace):
            name, container = pod["metadata"]["name"], pod["spec"]["containers"][0]["name"]
            if name not in self.started_at:
                self.write(pod, f"pod {name} started".encode(), container)
                self.start(pod)
                self.started_at[name] = self.now()
            elif name not in self.ended and self.now() >= self.started_at[name] + seconds:
                self.write(pod, b"done", container)
                self.finish(pod)


def find_path(pod):
    return "/api/v1/namespaces/{namespace}/pods/{name}".format(**pod["metadata"])
