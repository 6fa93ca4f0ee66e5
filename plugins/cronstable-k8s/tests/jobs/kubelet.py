"""Plays the kubelet by setting the status of pods and keeping their logs. No container starts."""

from collections import defaultdict
from datetime import UTC, datetime


class Kubelet:
    """``call(method, path, body)`` reaches the apiserver as an administrator. ``now`` returns Unix time."""

    def __init__(self, call, now, on_write=lambda: None):
        self.call, self.now, self._on_write = call, now, on_write
        self.logs = defaultdict(list)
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

    def start(self, pod):
        self.set_status(pod, "Running", [{"running": {}}])

    def finish(self, pod, code=0):
        self.set_status(pod, "Failed" if code else "Succeeded", [{"terminated": {"exitCode": code}}])

    def write(self, pod, output, container="main"):
        stamp = f"{datetime.fromtimestamp(self.now(), UTC):%Y-%m-%dT%H:%M:%S.%f}000Z ".encode()
        self.logs[pod["metadata"]["name"], container] += [stamp + line for line in output.splitlines()]
        self._on_write()

    def read_log(self, pod, container, query):
        """Yield the lines of a log, and None whenever a follower has to wait."""
        lines, sent = self.logs[pod, container], 0
        while True:
            is_last = query.get("follow") != "true" or pod in self.ended
            for line in lines[sent:]:
                sent += 1
                if line[:19].decode() >= query.get("sinceTime", "")[:19]:
                    yield line if query.get("timestamps") == "true" else line.partition(b" ")[2]
            if is_last:
                return
            yield None

    def remove_deleted(self, namespace):
        """End the pods that were deleted with a grace period of at most 30 s. The others ignore their signal."""
        for pod in self.list_pods(namespace):
            if 0 < pod["metadata"].get("deletionGracePeriodSeconds", 0) <= 30:
                if pod["metadata"]["name"] not in self.ended:
                    self.finish(pod, 143)
                self.call("DELETE", find_path(pod), {"gracePeriodSeconds": 0})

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
