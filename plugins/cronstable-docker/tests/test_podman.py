"""The runner against a real Podman. All tests share one engine and one image."""

import base64
import json
import runpy
from collections import defaultdict
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import anyio
import pytest
from cronstable_docker import client, cronstable_runners

from cronstable.api import RunEnd, RunnerUnavailable, StartRefused
from cronstable.testing.runner_contract import RunnerContract

pytestmark = [pytest.mark.anyio, pytest.mark.integration]
ENGINES = runpy.run_path(str(Path(__file__).with_name("engines.py")))
NEW = {"image": ENGINES["IMAGE"], "network_mode": "none", "pull_policy": "never"}
RUNNING = {"service": "app", "project": "shop"}
FORMS = pytest.mark.parametrize("form", [NEW, RUNNING], ids=["new", "running"])
WAIT = "until [ -e /shared/{} ]; do sleep 0.2; done"


def label(project, service):
    return {"com.docker.compose.project": project, "com.docker.compose.service": service}


@pytest.fixture(scope="module")
def podman():
    with ENGINES["run_podman"]() as podman:
        podman.add_image()
        podman.shared = podman.folder / "shared"
        podman.shared.mkdir()
        podman.mount = f"{podman.shared}:/shared"
        podman.add_container("shop-app-1", label("shop", "app"), Binds=[podman.mount])
        yield podman


@pytest.fixture
async def node(podman, open_node):
    yield await open_node(podman.environ)
    for name in podman.list_containers().keys() - {"shop-app-1"}:
        podman.api.post(f"/containers/{name}/kill")
        podman.api.delete(f"/containers/{name}?force=1&v=1")
    for path in podman.shared.iterdir():
        path.unlink()


def share(podman, form):
    return form | {"volumes": [podman.mount]} if "image" in form else form


class Harness:
    (backend,) = cronstable_runners()

    def __init__(self, podman, node, link):
        # The engine remembers the runs of earlier tests, which have the same occurrences.
        self.section = share(podman, NEW) | {"project": node.host.name, "host": f"unix://{link}"}
        self.podman, self.node, self.link = podman, node, link
        link.symlink_to(podman.socket)

    def runner(self):
        command = f"{WAIT.format('$HOSTNAME')}; . /shared/$HOSTNAME"
        return self.node.runner(**self.section, command=command)

    async def finish(self, handle, exit_code, output):
        script = self.podman.shared / "script"
        script.write_text(f"printf '{output.decode()}'; exit {exit_code}")
        script.rename(self.podman.shared / self.podman.inspect(handle)["Config"]["Hostname"])
        await self.node.wait_for(lambda: not self.podman.inspect(handle)["State"]["Running"])

    async def count_running(self):
        return [*self.podman.list_containers().values()].count("running") - 1

    @contextmanager
    def outage(self):
        self.link.unlink()
        yield
        self.link.symlink_to(self.podman.socket)


class TestContract(RunnerContract):
    @pytest.fixture
    def harness(self, podman, node):
        yield Harness(podman, node, podman.folder / "link.sock")
        (podman.folder / "link.sock").unlink()


@FORMS
async def test_a_run_has_live_and_separate_streams_and_its_exit_code(podman, node, form):
    script = f'echo "$1 $TEXT $(id -u) $PWD"; echo warning >&2; {WAIT.format("go")}; printf end; exit 3'
    text = "$(id) 'ü\"; `id`"
    runner = node.runner(**share(podman, form), command=["sh", "-c", script, "-", text], user="app", working_dir="/bin")
    handle, output = await runner.start(node.request(TEXT=text)), defaultdict(bytes)

    async def release():
        await node.wait_for(lambda: output["stdout"] and output["stderr"])
        (podman.shared / "go").touch()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(release)
        result = await node.follow(runner, handle, output)
    assert result == (RunEnd(3), {"stdout": f"{text} {text} 1000 /bin\nend".encode(), "stderr": b"warning\n"})


@pytest.mark.parametrize(
    "command",
    [
        # An orphan in a session of its own, an orphan without variables, and a child with neither. All ignore SIGTERM.
        "trap '' TERM; (setsid sleep 701 &); (env -i sleep 702 &); env -i setsid sleep 703 & sleep 704",
        # The command ends at SIGTERM, and its children do not.
        "(trap '' TERM; for n in 1 2 3; do env -i setsid sleep 70$n & done; exec sleep 704) >&- 2>&- & wait",
        # Root cannot read the variables of another user's processes.
        "exec su app -c 'sleep 701 & sleep 702 & sleep 703 & sleep 704'",
    ],
    ids=["escaping", "surviving", "other-user"],
)
async def test_ending_an_exec_ends_all_its_processes_and_no_others(podman, node, open_node, command):
    other, runner = node.runner(**RUNNING, command=WAIT.format("go")), node.runner(**RUNNING, command=command)
    other_handle, handle = await other.start(node.request()), await runner.start(node.request())

    def list_work():
        return [text for text in podman.list_commands("shop-app-1") if text.startswith("sleep 70")]

    await node.wait_for(lambda: len(list_work()) == 4)
    await runner.cancel(handle, 1)
    end, _ = await node.follow(runner, handle)
    assert (end.exit_code != 0, list_work()) == (True, [])
    (podman.shared / "go").touch()
    assert await node.follow(other, other_handle) == (RunEnd(), {})


@FORMS
async def test_a_run_gets_sigterm_first(podman, node, form):
    command = f"trap 'echo bye; exit 5' TERM; (touch /shared/ready; {WAIT.format('never')}) 2>&- & wait"
    runner = node.runner(**share(podman, form), command=command)
    handle = await runner.start(node.request())
    await node.wait_for((podman.shared / "ready").exists)
    await runner.cancel(handle, 600)
    end, output = await node.follow(runner, handle)
    assert (end, output["stdout"]) == (RunEnd(5), b"bye\n")


async def test_an_exec_without_a_shell_runs_and_does_not_count_as_ended(podman, node):
    podman.add_container("bare")
    assert await node.run(container="bare", command=["rm", "/bin/sh"]) == (RunEnd(), {})
    assert await node.run(container="bare", command=["id", "-u"]) == (RunEnd(), {"stdout": b"0\n"})
    runner, ends = node.runner(container="bare", command=["sleep", "700"]), []
    handle = await runner.start(node.request())

    async def follow():
        ends.append(await node.follow(runner, handle))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(follow)
        await runner.cancel(handle, 0)
        await node.wait_for(lambda: node.host.logged("cannot be ended: /bin/sh cannot run"))
        assert "sleep 700" in podman.list_commands("bare")
        assert not ends
        podman.api.post("/containers/bare/kill")
    assert ends


async def test_a_missing_container_or_program_is_named(podman, node):
    with pytest.raises(StartRefused, match="no container of the service app is running in the project blog"):
        await node.run(service="app", project="blog", command="id")
    with pytest.raises(StartRefused, match="there is no container"):
        await node.run(container=podman.inspect("shop-app-1")["Id"][:2], command="id")
    with pytest.raises(StartRefused, match="nothing"):
        await node.run(**NEW, command=["nothing"])
    assert podman.list_containers().keys() == {"shop-app-1"}
    end, output = await node.run(service="app", command=["nothing"])
    assert (end, b"nothing: not found" in output["stderr"]) == (RunEnd(127), True)


async def test_a_burst_of_output_at_the_end_arrives_whole(podman, node):
    runner = node.runner(**share(podman, NEW), command=f"echo 0; {WAIT.format('go')}; busybox seq 9999")
    handle, pieces = await runner.start(node.request()), []

    async def write(stream, data):
        pieces.append(data)
        if len(pieces) == 1:
            (podman.shared / "go").touch()
            await node.wait_for(lambda: not podman.inspect(handle)["State"]["Running"])

    assert await runner.follow(handle, write) == RunEnd()
    assert b"".join(pieces).split() == [b"%d" % number for number in range(10_000)]


async def test_a_kill_for_memory_says_so(node):
    end, _ = await node.run(**NEW, mem_limit="16m", command="x=x; while [ ${#x} -lt 99000000 ]; do x=$x$x; done")
    assert "memory" in end.failure


async def test_a_repeated_start_runs_once_even_after_the_removal(podman, node, open_node, monkeypatch):
    # The slower start waits until the engine shows the container of the faster one.
    monkeypatch.setattr(client, "OUTAGE_TRIES", 10_000)
    section = share(podman, NEW) | {"command": "echo >> /shared/count; exit 4"}
    request, other = node.request(PASSWORD="first"), await open_node(podman.environ)
    async with anyio.create_task_group() as tasks:
        for each in (node, other):
            tasks.start_soon(each.runner(**section).start, request)
    assert await other.run(request, **section) == (RunEnd(4), {})
    with pytest.raises(StartRefused, match="another deployment"):
        await other.run(replace(request, variables={"PASSWORD": "second"}), **section)
    podman.api.delete(f"/containers/{await node.runner(**section).find(request.occurrence)}").raise_for_status()
    assert await other.run(request, **section) == (RunEnd(4), {})
    assert (podman.shared / "count").read_text() == "\n"
    await other.run(request, **section, project="staging")
    assert (podman.shared / "count").read_text() == "\n\n"


@FORMS
async def test_a_successor_follows_on_the_same_engine_and_knows_nothing_on_another(podman, node, open_node, form):
    section = share(podman, form) | {"command": f"{WAIT.format('go')}; exit 6"}
    request, runner = node.request(), node.runner(**section)
    handle = await runner.start(request)
    with anyio.move_on_after(0):
        await node.follow(runner, handle)
    with ENGINES["run_podman"]() as other:
        stranger = await open_node(other.environ)
        assert await stranger.runner(**section).find(request.occurrence) is None
        end, _ = await stranger.follow(stranger.runner(**section), handle)
    assert (end.lost, "unknown" in end.failure, "has no container" in end.failure) == (True, True, True)
    successor = (await open_node(podman.environ)).runner(**section)
    found = await successor.find(request.occurrence)
    (podman.shared / "go").touch()
    assert await node.follow(successor, found) == await node.follow(successor, handle) == (RunEnd(6), {})


async def test_a_container_outlives_a_restart_of_the_engine(podman, node):
    runner = node.runner(**share(podman, NEW), command=f"echo one; {WAIT.format('go')}; echo two")
    handle, output = await runner.start(node.request()), defaultdict(bytes)

    async def crash():
        await node.wait_for(lambda: output["stdout"])
        podman.kill()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(crash)
        with pytest.raises(RunnerUnavailable):
            await node.follow(runner, handle, output)
    podman.start()
    (podman.shared / "go").touch()
    assert await node.follow(runner, handle) == (RunEnd(), {"stdout": b"one\ntwo\n"})


async def test_a_private_image_is_pulled_with_dockers_login(podman, node, open_node, tmp_path):
    with ENGINES["run_registry"]("robot:hunter2") as port:
        section = {"image": f"127.0.0.1:{port}/team/box:private", "network_mode": "none", "command": "echo pulled"}
        with pytest.raises(StartRefused, match=r"cannot pull .*unauthorized"):
            await node.run(**section)
        login = {"auth": base64.b64encode(b"robot:hunter2").decode()}
        (tmp_path / "config.json").write_text(json.dumps({"auths": {f"127.0.0.1:{port}": login}}))
        member = await open_node(podman.environ | {"DOCKER_CONFIG": str(tmp_path)})
        assert await member.run(**section) == (RunEnd(), {"stdout": b"pulled\n"})


async def test_a_projects_volume_is_mounted_and_a_missing_one_is_not_created(podman, node):
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.volume": "data"}
    volume = podman.api.post("/volumes/create", json={"Name": "shop_data", "Labels": labels}).json()
    Path(volume["Mountpoint"], "file").write_text("orders")
    section = NEW | {"command": ["cat", "/data/file"], "volumes": ["data:/data:ro"]}
    assert await node.run(**section, project="shop") == (RunEnd(), {"stdout": b"orders"})
    with pytest.raises(StartRefused, match=r"only in Compose projects \(shop\); set `project`"):
        await node.run(**section)
    with pytest.raises(StartRefused, match="there is no volume data"):
        await node.run(**section, project="blog")
