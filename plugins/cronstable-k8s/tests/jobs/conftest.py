"""Runs scenarios on the stand-in in virtual time, and on a real control plane. The runner has only the shipped Role."""

import asyncio
import base64
import itertools
import json
import os
import runpy
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager
from importlib.metadata import entry_points
from pathlib import Path

import anyio
import pytest
import trustme
import yaml
from cronstable_k8s import cronstable_runners
from cronstable_k8s.access import PodEnvironment
from cronstable_k8s.jobs.clusters import open_clusters
from cronstable_k8s.jobs.log_streams import open_log_streams
from cronstable_k8s.jobs.runner import JobRunner

from cronstable.api import HttpByteStream, HttpResponse, JobOptions, Occurrence, StartRequest
from cronstable.config import load
from cronstable.plugin.manager import load_plugins
from cronstable.system.clock import SystemClock
from cronstable.system.http import HttpxClient
from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

HERE = Path(__file__).parent
STAND_IN = runpy.run_path(str(HERE / "jobserver.py"))
ROLE = (HERE / "rbac-jobs.yaml").read_text()
BINARY = os.environ.get("CRONSTABLE_KUBE_APISERVER")
KINDS = (
    ["stand-in", pytest.param("real", marks=[pytest.mark.integration, pytest.mark.kubernetes])]
    if BINARY
    else ["stand-in"]
)
CLUSTER = {
    "server": "https://in-memory.invalid",
    "certificate-authority-data": base64.b64encode(trustme.CA().cert_pem.bytes()).decode(),
}
NAMESPACES = (f"test-{i}" for i in itertools.count())


class MemoryHttp:
    def __init__(self, server):
        self._server = server

    async def request(self, method, url, *, content, **_):
        status, body = self._server.handle(method, url, content)
        return HttpResponse(status, {}, json.dumps(body).encode())

    @asynccontextmanager
    async def stream(self, method, url, **_):
        status, body = self._server.handle(method, url, b"")

        async def encode():
            yield json.dumps(body).encode()

        async with aclosing(encode() if isinstance(body, dict) else body) as lines:
            yield HttpByteStream(status, {}, lines, lines)


class FaultyHttp:
    """Records requests and open streams. ``intercept(method, url, headers)`` may answer in the server's place."""

    def __init__(self, http, clock, logs=None):
        self._http, self._logs, self._clock = http, logs or http, clock
        self.requests, self.streams = [], []
        self.down = False
        self.intercept = lambda method, url, headers: None

    def _check(self):
        if self.down:
            raise ConnectionResetError("cut")

    async def request(self, method, url, **options):
        await self._clock.sleep(0.001)
        self._check()
        self.requests.append((method, url))
        return self.intercept(method, url, options["headers"]) or await self._http.request(method, url, **options)

    @asynccontextmanager
    async def stream(self, method, url, **options):
        async def read(lines):
            async for line in lines:
                self._check()
                yield line

        self._check()
        self.streams.append(url)
        try:
            async with (
                (self._logs if "/log?" in url else self._http).stream(method, url, **options) as stream,
                aclosing(read(stream.lines)) as lines,
                aclosing(read(stream.pieces)) as pieces,
            ):
                yield HttpByteStream(stream.status, stream.headers, lines, pieces)
        finally:
            self.streams.remove(url)


class Run:
    """A run that is being followed."""

    def __init__(self, runner, handle):
        self.runner, self.handle, self.end = runner, handle, None
        self.output, self.writes = {"stdout": bytearray(), "stderr": bytearray()}, 0
        self.delay = 0  # of each write

    async def follow(self):
        async def write(stream, data):
            self.output[stream] += data
            self.writes += 1
            await anyio.sleep(self.delay)

        self.end = await self.runner.follow(self.handle, write)


class World:
    """An empty namespace and one daemon's shared state. It is also a ``RunnerHarness``."""

    (backend,) = cronstable_runners()

    def __init__(self, server, namespace, kubeconfig, host, clusters, tasks):
        self.server, self.namespace, self.kubeconfig, self.host = server, namespace, kubeconfig, host
        self.kubelet, self.call, self.http, self.sleep = server.kubelet, server.call, host.http, host.clock.sleep
        self.clusters, self.tasks = clusters, tasks
        self.jobs, self.core = f"/apis/batch/v1/namespaces/{namespace}/jobs", f"/api/v1/namespaces/{namespace}"

    def runner(self, **section):
        settings = self.backend.parse({"image": "app:1", "namespace": self.namespace, **section})
        return JobRunner(settings, self.host, self.clusters)

    async def start(self, job="job", variables=(), options=None, **section):
        runner = self.runner(**section)
        request = StartRequest(Occurrence(job, job, 0, 0), dict(variables), options=options or JobOptions())
        return self.follow(await runner.start(request), runner)

    def follow(self, handle, runner=None):
        run = Run(runner or self.runner(), handle)
        self.tasks.start_soon(run.follow)
        return run

    async def until(self, condition):
        with anyio.fail_after(60):
            while not (found := condition()):
                await self.sleep(0.1)
        return found

    async def wait_for_end(self, run):
        return await self.until(lambda: run.end)

    def list_active_pods(self, handle="/"):
        pods = [
            pod for pod in self.kubelet.list_pods(self.namespace) if pod["status"]["phase"] in ("Pending", "Running")
        ]
        return [pod for pod in pods if handle.split("/")[1] in ("", pod["metadata"]["labels"]["job-name"])]

    async def find_pod(self, handle="/"):
        return (await self.until(lambda: self.list_active_pods(handle)))[0]

    def list_unfinished(self):
        jobs = self.call("GET", self.jobs)["items"]
        return [job["metadata"]["name"] for job in jobs if not job["status"].get("conditions")]

    async def finish(self, handle, exit_code, output):
        pod = await self.find_pod(handle)
        self.kubelet.write(pod, output)
        self.kubelet.finish(pod, exit_code)
        await self.until(lambda: handle.split("/")[1] not in self.list_unfinished())

    async def count_running(self):
        await self.until(lambda: len(self.list_unfinished()) == len(self.list_active_pods()))
        return len(self.list_unfinished())

    @contextmanager
    def outage(self):
        self.http.down = True
        yield
        self.http.down = False

    async def remove_deleted_pods(self):
        while True:
            await self.sleep(1)
            self.kubelet.remove_deleted(self.namespace)


class PodWorld(World):
    """A ``World`` with real pods. By default, each waits for a script that ``finish`` leaves on the node."""

    def runner(self, **section):
        container = {"name": "main", "volumeMounts": [{"name": "ends", "mountPath": "/ends"}]}
        volume = {"name": "ends", "hostPath": {"path": f"/run/{self.namespace}", "type": "DirectoryOrCreate"}}
        defaults = {
            "image": "busybox:1",
            "command": "until [ -e /ends/$(hostname) ]; do sleep 0.2; done; . /ends/$(hostname)",
            "podTemplate": {"spec": {"containers": [container], "volumes": [volume]}},
        }
        return super().runner(**defaults | section)

    async def finish(self, handle, exit_code, output):
        script = anyio.Path("/run", self.namespace, "new")
        await script.parent.mkdir(exist_ok=True)
        await script.write_text(f"printf '{output.decode()}'; exit {exit_code}")
        await script.rename(script.with_name((await self.find_pod(handle))["metadata"]["name"]))
        await self.until(lambda: handle.split("/")[1] not in self.list_unfinished())

    async def remove_deleted_pods(self):
        """The kubelet does that. The pods that a test leaves go with its namespace."""
        try:
            await anyio.sleep_forever()
        finally:
            self.call("DELETE", self.core)


@asynccontextmanager
async def open_world(plane, directory, edit_role=("", "")):
    namespace, manifests = next(NAMESPACES), list(yaml.safe_load_all(ROLE.replace(*edit_role)))
    async with AsyncExitStack() as stack:
        if plane is None:
            clock, kubeconfig = VirtualClock.of_loop(), directory / "kubeconfig"
            server = STAND_IN["JobServer"](lambda: clock.now().wall)
            server.rights = {(rule["resources"][0], verb) for rule in manifests[0]["rules"] for verb in rule["verbs"]}
            STAND_IN["write_kubeconfig"](kubeconfig, CLUSTER, token="first")
            host = FakeHost(clock, http=FaultyHttp(MemoryHttp(server), clock))
        else:
            plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
            server, kubeconfig, http = plane, plane.create_account(namespace, manifests), HttpxClient()
            stack.push_async_callback(http.close)
            logs = await stack.enter_async_context(open_log_streams())
            host = FakeHost(SystemClock(), http=FaultyHttp(http, SystemClock(), logs))
            host.threads = ThreadLanes()
        pod = PodEnvironment({"KUBECONFIG": str(kubeconfig)}, str(directory))
        async with open_clusters(host, pod, host.http) as clusters, anyio.create_task_group() as tasks:
            kind = PodWorld if plane is not None and plane.has_pods else World
            world = kind(server, namespace, kubeconfig, host, clusters, tasks)
            tasks.start_soon(world.remove_deleted_pods)
            yield world
            tasks.cancel_scope.cancel()


@pytest.fixture(scope="session")
def real_plane(tmp_path_factory, free_ports):
    if not BINARY:
        pytest.skip("kube-apiserver is not installed: make test-kubernetes")
    start = runpy.run_path(str(HERE / "control_plane.py"))["open_control_plane"]
    with start(tmp_path_factory.mktemp("plane"), BINARY, free_ports(4)) as plane:
        yield plane


@pytest.fixture(scope="session")
def node_plane():
    if not (directory := os.environ.get("CRONSTABLE_KUBE_NODE")):
        pytest.skip("there is no node with real pods: make test-kubernetes")
    with runpy.run_path(str(HERE / "control_plane.py"))["open_node"](Path(directory)) as plane:
        yield plane


@pytest.fixture(params=KINDS)
def plane(request):
    return request.getfixturevalue("real_plane") if request.param == "real" else None


@pytest.fixture
async def harness(plane, tmp_path):
    async with open_world(plane, tmp_path) as world:
        yield world


@pytest.fixture
def play(plane, tmp_path):
    """Return a function that runs ``scenario(world)``. ``edit_role`` is a replacement in the Role's text."""

    def run(scenario, **options):
        async def main():
            async with open_world(plane, tmp_path, **options) as world:
                await scenario(world)

        return run_virtual(main) if plane is None else asyncio.run(main())

    return run


@pytest.fixture(scope="session")
def installed_plugins():
    """Load only this plugin and the built-in ones, so that no test depends on another."""
    installed = entry_points(group="cronstable.plugins").names
    others = [name for name in installed if name != "kubernetes" and not name.startswith("builtin.")]
    return load_plugins({"CRONSTABLE_DISABLED_PLUGINS": ",".join(others)})


@pytest.fixture
def load_text(tmp_path, installed_plugins):
    def run(text):
        (tmp_path / "jobs.yaml").write_text(text, encoding="utf-8")
        return load(
            str(tmp_path / "jobs.yaml"), plugins=installed_plugins, environ={"TAG": "7"}, hostname="host", now=0
        )

    return run
