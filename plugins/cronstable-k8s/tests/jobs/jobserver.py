"""A stand-in for an apiserver with a Job controller. ``make test-kubernetes`` runs the same tests on real ones.

``python jobserver.py --port 8001 --kubeconfig FILE [--seconds 3]`` serves it on loopback and writes the kubeconfig.
Each Job in the namespace ``default`` then logs two lines and succeeds after that many seconds.
"""

import argparse
import asyncio
import json
import re
import runpy
import time
from collections import defaultdict
from contextlib import aclosing, suppress
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import anyio

Kubelet = runpy.run_path(str(Path(__file__).with_name("kubelet.py")))["Kubelet"]
PATH = re.compile(r"/api(?:s/batch)?/v1/namespaces/([^/]+)/(\w+)/?([^/]*)/?(\w*)")
EVICTED = {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}


def fail(code, reason, message):
    return code, {"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message}


def merge(target, patch):
    for key, value in patch.items():
        target[key] = merge(target.get(key, {}), value) if isinstance(value, dict) else value
    return target


def matches(item, query):
    key, _, value = query.get("labelSelector", "").partition("=")
    labels = item["metadata"].get("labels", {})
    return not key or (key in labels and value in ("", labels[key]))


def find_phase(pod, has_policy):
    """Without a failure policy, the controller counts a pod as failed as soon as it is being deleted."""
    grace = pod["metadata"].get("deletionGracePeriodSeconds")
    is_awaited = has_policy and (grace or pod["status"]["phase"] == "Succeeded")
    return pod["status"]["phase"] if grace is None or is_awaited else "Failed"


def explain_failure(pod, has_policy):
    for container in pod["status"].get("containerStatuses", ()) if has_policy else ():
        if code := container["state"].get("terminated", {}).get("exitCode"):
            return {"reason": "PodFailurePolicy", "message": f"Container failed with exit code {code} matching FailJob"}
    return {"reason": "BackoffLimitExceeded"}


def write_kubeconfig(path, cluster, **user):
    context = {"name": "c", "context": {"cluster": "c", "user": "u", "namespace": "default"}}
    document = {"current-context": "c", "contexts": [context], "users": [{"name": "u", "user": user}]}
    Path(path).write_text(json.dumps(document | {"clusters": [{"name": "c", "cluster": cluster}]}))


class JobServer:
    """Jobs, pods and events in memory. ``rights`` holds the allowed (resource, verb) pairs, or None for all."""

    def __init__(self, now):
        self.kubelet = Kubelet(self.call, now, self._notify)
        self.rights = None
        self._objects = defaultdict(dict)
        self._pods_of = defaultdict(list)
        self._history = []
        self._compacted = 0
        self._changed = asyncio.Event()

    def call(self, method, path, body=None):
        status, answer = self.handle(method, path, json.dumps(body), admin=True)
        assert status < 300, answer
        return json.loads(json.dumps(answer))

    def compact(self):
        """Drop the changes that watches have not received yet, which ends them with 410 Gone."""
        self._compacted = len(self._history)

    def handle(self, method, url, content, admin=False):
        """Return the status, and a document or an async generator of lines."""
        space, kind, name, part = PATH.fullmatch(urlsplit(url).path).groups()
        query, body = dict(parse_qsl(urlsplit(url).query)), json.loads(content or "null")
        reading = "get" if name else "watch" if "watch" in query else "list"
        verb, resource = {"GET": reading, "POST": "create"}.get(method, method.lower()), f"{kind}/{part}".strip("/")
        if not admin and self.rights is not None and (resource, verb) not in self.rights:
            return fail(403, "Forbidden", f'{kind} is forbidden: User "cronstable" cannot {verb} resource "{resource}"')
        objects = self._objects[space, kind]
        if verb == "watch":
            return 200, self._watch((space, kind), query)
        if verb == "list":
            names = sorted(key for key in objects if key > query.get("continue", "") and matches(objects[key], query))
            page = names[: int(query.get("limit", len(names)))]
            metadata = {"resourceVersion": str(len(self._history)), "continue": page[-1] if page != names else ""}
            return 200, {"metadata": metadata, "items": [objects[key] for key in page]}
        if not name:
            return self._create(space, kind, body)
        if name not in objects:
            return fail(404, "NotFound", f'{kind} "{name}" not found')
        if part == "log":
            return 200, self._read_log(name, query)
        item = objects[name]
        if verb == "delete":
            self._delete(kind, item, body or {})
        elif part == "eviction":
            item["status"]["conditions"] = [EVICTED]
            self._delete(kind, item, {})
        elif verb != "get":
            self._store(kind, merge(item, {"spec": {"nodeName": "node"}} if part == "binding" else body))
        if verb != "get":
            self._control(space, item["metadata"].get("labels", {}).get("job-name", name))
        return 200, item

    def _create(self, space, kind, item):
        name = item["metadata"]["name"]
        if not re.fullmatch("[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", name):
            return fail(422, "Invalid", f'metadata.name: Invalid value: "{name}"')
        if name in self._objects[space, kind]:
            return fail(409, "AlreadyExists", f'{kind} "{name}" already exists')
        metadata = {"namespace": space, "creationTimestamp": self.kubelet.format_now()}
        self._store(kind, merge(item, {"metadata": metadata, "status": {}}), "ADDED")
        self._control(space, name)
        return 201, item

    def _delete(self, kind, item, options):
        metadata = item["metadata"]
        grace = metadata.get("deletionGracePeriodSeconds", options.get("gracePeriodSeconds", 30))
        grace = min(grace, options.get("gracePeriodSeconds", grace)) if "nodeName" in item["spec"] else 0
        metadata |= {"deletionTimestamp": "2027-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace}
        self._store(kind, item, "MODIFIED" if grace else "DELETED")

    def _store(self, kind, item, change="MODIFIED"):
        metadata = item["metadata"]
        metadata["resourceVersion"] = str(len(self._history) + 1)
        place = (metadata["namespace"], kind)
        self._objects[place][metadata["name"]] = item
        if change == "DELETED":
            del self._objects[place][metadata["name"]]
        self._history.append((place, item, json.dumps({"type": change, "object": item}).encode()))
        self._notify()

    async def wait_for_change(self, timeout):
        with anyio.move_on_after(timeout):
            await self._changed.wait()

    def _notify(self):
        self._changed.set()
        self._changed = asyncio.Event()

    def _control(self, space, name):
        """Do the work of the Job controller and the garbage collector."""
        job, pods = self._objects[space, "jobs"].get(name), self._pods_of[space, name]
        if job is not None and job["status"].get("conditions"):
            return
        has_policy = job is not None and "podFailurePolicy" in job["spec"]
        phases = [find_phase(pod, has_policy) for pod in pods]
        status = {"succeeded": phases.count("Succeeded"), "failed": phases.count("Failed")}
        if job is None or job["spec"].get("activeDeadlineSeconds") == 0:
            for pod in pods:
                if "deletionTimestamp" not in pod["metadata"]:
                    self._delete("pods", pod, {})
            status["conditions"] = [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]
        elif status["succeeded"]:
            status["conditions"] = [{"type": "Complete", "status": "True"}]
        elif status["failed"] > job["spec"].get("backoffLimit", 6):
            status["conditions"] = [{"type": "Failed", "status": "True", **explain_failure(pods[-1], has_policy)}]
        elif status["failed"] < len(pods) or self._create_pod(space, name, job["spec"]["template"]):
            status["active"] = 1
        if job is not None:
            self._store("jobs", job | {"status": status})

    def _create_pod(self, space, job, template):
        pods, account = self._pods_of[space, job], template["spec"].get("serviceAccountName")
        metadata = {"namespace": space, "name": f"{job}-{len(pods)}", "labels": {"job-name": job}}
        if account or self._objects[space, "resourcequotas"]:
            cause = f"error looking up service account {space}/{account}" if account else "exceeded quota: full"
            self._store("events", {"metadata": metadata, "involvedObject": {"name": job}, "message": cause})
            return False
        pods.append(merge(json.loads(json.dumps(template)), {"metadata": metadata, "status": {"phase": "Pending"}}))
        self._store("pods", pods[-1], "ADDED")
        return True

    async def _watch(self, place, query):
        seen, end = int(query["resourceVersion"]), asyncio.get_running_loop().time() + int(query["timeoutSeconds"])
        while seen >= self._compacted:
            changed, changes, seen = self._changed, self._history[seen:], len(self._history)
            for where, item, line in changes:
                if where == place and matches(item, query):
                    yield line
            try:
                async with asyncio.timeout_at(end):
                    await changed.wait()
            except TimeoutError:
                yield json.dumps({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": str(seen)}}}).encode()
                return
        yield json.dumps({"type": "ERROR", "object": fail(410, "Expired", "too old resource version")[1]}).encode()

    async def _read_log(self, pod, query):
        for line in self.kubelet.read_log(pod, query["container"], query):
            if line is None:
                await self.wait_for_change(1)
            else:
                yield line


async def serve(port, kubeconfig, seconds):
    from aiohttp import web

    async def answer(request):
        status, body = server.handle(request.method, str(request.rel_url), await request.read())
        if isinstance(body, dict):
            return web.json_response(body, status=status)
        response = web.StreamResponse()
        with suppress(ConnectionError):
            await response.prepare(request)
            async with aclosing(body):
                async for line in body:
                    await response.write(line if request.path.endswith("/log") else line + b"\n")
        return response

    server, runner = JobServer(time.time), web.ServerRunner(web.Server(answer))
    write_kubeconfig(kubeconfig, {"server": f"http://127.0.0.1:{port}"})
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    print("ready", flush=True)
    while True:
        server.kubelet.advance("default", seconds)
        await server.wait_for_change(0.3)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--kubeconfig", required=True)
    parser.add_argument("--seconds", type=float, default=3)
    asyncio.run(serve(**vars(parser.parse_args())))
