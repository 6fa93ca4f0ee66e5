"""The runner against a real Docker, and before a release against a real Podman. The tests share one engine of each."""

import base64
import json
import math
import re
import runpy
from collections import defaultdict
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest
from cronstable_docker import client, containers, cronstable_runners, execs

from cronstable.api import Outcome, RunEnd, RunFinished, RunKey, RunnerUnavailable, RunRecord, StartRefused
from cronstable.testing.runner_contract import RunnerContract

pytestmark = [pytest.mark.anyio, pytest.mark.integration]
ENGINES = runpy.run_path(str(Path(__file__).with_name("engines.py")))
NEW = {"image": ENGINES["IMAGE"], "network_mode": "none", "pull_policy": "never"}
RUNNING = {"service": "app", "project": "shop"}
FORMS = pytest.mark.parametrize("form", [NEW, RUNNING], ids=["new", "running"])
WAIT = "until [ -e /shared/{} ]; do sleep 0.2; done"
GROW = "x=x; while [ ${#x} -lt 99000000 ]; do x=$x$x; done"
COUNT = "echo >> /shared/count; n=$(busybox wc -l < /shared/count); echo run $n; exit $n"
ON_PODMAN = pytest.param("Podman", marks=pytest.mark.release)
RECORD = RunRecord(RunKey("run", "backup", 1_800_000_000), Outcome.FAILURE, 1, 1.0, 2.0, 1.0)


@pytest.fixture(autouse=True)
def allow_slow_transfers(monkeypatch):
    """A busy machine must not cut the output."""
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", float("inf"))


def label(project, service):
    return {"com.docker.compose.project": project, "com.docker.compose.service": service}


@pytest.fixture(scope="module", params=["Docker", ON_PODMAN])
def engine(request):
    with ENGINES["run_engine"](request.param) as engine:
        engine.add_image()
        engine.shared = engine.folder / "shared"
        engine.shared.mkdir()
        engine.mount = f"{engine.shared}:/shared"
        engine.add_container("shop-app-1", label("shop", "app"), Binds=[engine.mount])
        yield engine


@pytest.fixture
async def node(engine, open_node):
    yield await open_node(engine.environ)
    for name in engine.list_containers().keys() - {"shop-app-1"}:
        engine.api.post(f"/containers/{name}/kill")
        engine.api.delete(f"/containers/{name}?force=1&v=1")
    for path in engine.shared.iterdir():
        path.unlink()


@pytest.fixture
async def link(engine):
    """A proxy in front of the engine. ``cut`` closes the connections that carry output."""
    scopes = set()

    async def pump(source, sink, scope):
        with suppress(anyio.BrokenResourceError):
            async for data in source:
                if re.match(rb"GET \S+/logs|POST \S+/exec/\w+/start", data):
                    scopes.add(scope)
                await sink.send(data)
        scope.cancel()

    async def serve(near):
        async with near, await anyio.connect_unix(engine.socket) as far, anyio.create_task_group() as pumps:
            pumps.start_soon(pump, near, far, pumps.cancel_scope)
            pumps.start_soon(pump, far, near, pumps.cancel_scope)

    path = engine.folder / "proxy.sock"
    async with await anyio.create_unix_listener(path) as listener, anyio.create_task_group() as tasks:
        tasks.start_soon(listener.serve, serve)
        yield SimpleNamespace(host=f"unix://{path}", cut=lambda: [scope.cancel() for scope in scopes])
        tasks.cancel_scope.cancel()


def share(engine, form):
    return form | {"volumes": [engine.mount]} if "image" in form else form


class Harness:
    (backend,) = cronstable_runners()

    def __init__(self, engine, node, link):
        # The engine remembers the runs of earlier tests, which have the same occurrences.
        self.section = share(engine, NEW) | {"project": node.host.name, "host": f"unix://{link}"}
        self.engine, self.node, self.link = engine, node, link
        link.symlink_to(engine.socket)

    def runner(self):
        command = f"{WAIT.format('$HOSTNAME')}; . /shared/$HOSTNAME"
        return self.node.runner(**self.section, command=command)

    async def finish(self, handle, exit_code, output):
        script = self.engine.shared / "script"
        script.write_text(f"printf '{output.decode()}'; exit {exit_code}")
        script.rename(self.engine.shared / self.engine.inspect(handle)["Config"]["Hostname"])
        await self.node.wait_for(lambda: self.engine.has_stopped(handle))

    async def count_running(self):
        return [*self.engine.list_containers().values()].count("running") - 1

    @contextmanager
    def outage(self):
        self.link.unlink()
        yield
        self.link.symlink_to(self.engine.socket)


class TestContract(RunnerContract):
    @pytest.fixture
    def harness(self, engine, node):
        yield Harness(engine, node, engine.folder / "link.sock")
        (engine.folder / "link.sock").unlink()


@FORMS
async def test_a_run_has_live_and_separate_streams_and_its_exit_code(engine, node, form):
    script = f'echo "$1 $TEXT $(id -u) $PWD"; echo warning >&2; {WAIT.format("go")}; printf end; exit 3'
    text = "$(id) 'ü\"; `id`"
    runner = node.runner(**share(engine, form), command=["sh", "-c", script, "-", text], user="app", working_dir="/bin")
    handle, output = await runner.start(node.request(TEXT=text)), defaultdict(bytes)

    async def release():
        await node.wait_for(lambda: output["stdout"] and output["stderr"])
        (engine.shared / "go").touch()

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
async def test_ending_an_exec_ends_all_its_processes_and_no_others(engine, node, open_node, command):
    other, runner = node.runner(**RUNNING, command=WAIT.format("go")), node.runner(**RUNNING, command=command)
    other_handle, handle = await other.start(node.request()), await runner.start(node.request())

    def list_work():
        return [text for text in engine.list_commands("shop-app-1") if text.startswith("sleep 70")]

    await node.wait_for(lambda: len(list_work()) == 4)
    await runner.cancel(handle, 1)
    end, _ = await node.follow(runner, handle)
    assert (end.exit_code != 0, list_work()) == (True, [])
    (engine.shared / "go").touch()
    assert await node.follow(other, other_handle) == (RunEnd(), {})


@FORMS
@pytest.mark.parametrize("abort", ["kill $$", "(kill $$) | cat", "kill 0"])
async def test_a_command_that_aborts_itself_fails(node, form, abort):
    assert await node.run(**form, command=f"{abort}; echo went on") == (RunEnd(143), {})


@pytest.mark.parametrize("first", ["echo oops >&2", "true"])
async def test_a_slow_log_is_cut_but_keeps_its_last_lines_and_its_streams(node, monkeypatch, first):
    runner = node.runner(**NEW, command=f"busybox seq 50000; {first}; busybox seq 50000")
    handle = await runner.start(node.request())
    _, whole = await node.follow(runner, handle)
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", -1)
    monkeypatch.setattr("cronstable_docker.logs.LAST_LINES_TIMEOUT", 60)
    end, output = await node.follow(runner, handle)
    assert (end, output.keys()) == (RunEnd(missing_output="the connection to the engine was too slow"), whole.keys())
    assert re.fullmatch(rb"\[... lines were cut ...\]\n(499..\n)+50000\n", output["stdout"])


@FORMS
async def test_a_run_gets_sigterm_first(engine, node, form):
    command = f"trap 'echo bye; exit 5' TERM; (touch /shared/ready; {WAIT.format('never')}) 2>&- & wait"
    runner = node.runner(**share(engine, form), command=command)
    handle = await runner.start(node.request())
    await node.wait_for((engine.shared / "ready").exists)
    await runner.cancel(handle, 600)
    end, output = await node.follow(runner, handle)
    assert (end, output["stdout"]) == (RunEnd(5), b"bye\n")


@pytest.mark.parametrize("form", [NEW, NEW | {"init": True}, RUNNING], ids=["new", "init", "running"])
async def test_a_cancel_reaches_the_program_and_no_later_step_starts(engine, node, form):
    program = 'trap "touch /shared/cleaned; exit" TERM; sh -c "touch /shared/ready; exec sleep 700" & wait'
    runner = node.runner(**share(engine, form), command=f"sh -c '{program}'; touch /shared/mailed")
    handle = await runner.start(node.request())
    await node.wait_for((engine.shared / "ready").exists)
    await runner.cancel(handle, 600)
    await node.follow(runner, handle)
    assert sorted(path.name for path in engine.shared.iterdir()) == ["cleaned", "ready"]


@pytest.mark.parametrize("engine", ["Docker"], indirect=True)
@pytest.mark.parametrize("code", [0, 3])
async def test_a_container_that_someone_stops_is_no_success_even_after_its_removal(engine, node, code):
    command = f"trap 'exit {code}' TERM; sh -c 'touch /shared/ready; exec sleep 700' & wait"
    runner = node.runner(**share(engine, NEW), command=command)
    handle = await runner.start(node.request())
    await node.wait_for((engine.shared / "ready").exists)
    for action in (("POST", f"/containers/{handle}/stop?t=100"), ("DELETE", f"/containers/{handle}")):
        engine.api.request(*action).raise_for_status()
        end, _ = await node.follow(runner, handle)
        assert (end.exit_code, end.interrupted, "stopped from outside" in end.failure) == (code, not code, True)


async def test_an_exec_without_a_shell_runs_and_does_not_count_as_ended(engine, node):
    engine.add_container("bare")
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
        assert "sleep 700" in engine.list_commands("bare")
        assert not ends
        engine.api.post("/containers/bare/kill")
    assert ends


async def test_a_missing_container_or_program_is_named(engine, node):
    with pytest.raises(StartRefused, match="no container of the service app is running in the project blog"):
        await node.run(service="app", project="blog", command="id")
    with pytest.raises(StartRefused, match="there is no container"):
        await node.run(container=engine.inspect("shop-app-1")["Id"][:2], command="id")
    with pytest.raises(StartRefused, match="nothing"):
        await node.run(**NEW, command=["nothing"])
    assert engine.list_containers().keys() == {"shop-app-1"}
    end, output = await node.run(service="app", command=["nothing"])
    assert (end, b"nothing: not found" in output["stderr"]) == (RunEnd(127), True)


async def test_a_burst_of_output_at_the_end_arrives_whole(engine, node):
    runner = node.runner(**share(engine, NEW), command=f"echo 0; {WAIT.format('go')}; busybox seq 9999")
    handle, pieces = await runner.start(node.request()), []

    async def write(stream, data):
        pieces.append(data)
        if len(pieces) == 1:
            (engine.shared / "go").touch()
            await node.wait_for(lambda: engine.has_stopped(handle))

    assert await runner.follow(handle, write) == RunEnd()
    assert b"".join(pieces).split() == [b"%d" % number for number in range(10_000)]


async def test_a_kill_for_memory_says_so(engine, node):
    engine.require_memory_limits()
    end, _ = await node.run(**NEW, mem_limit="16m", command=GROW)
    assert ("ran out of memory" if engine.name == "Docker" else "`mem_limit`") in end.failure


async def test_the_kill_of_an_exec_gets_only_a_cause_that_the_engine_shows(engine, node):
    engine.require_memory_limits()
    engine.add_container("small", Memory=16 << 20)
    end, _ = await node.run(container="small", command="kill -9 $$")
    assert end == RunEnd(137, "the command was killed with SIGKILL")
    if engine.name == "Docker":
        end, _ = await node.run(container="small", command=GROW)
        assert end == RunEnd(137, "the container ran out of memory, and the command was killed")
    engine.add_container("stopping")
    runner = node.runner(container="stopping", command="sleep 700")
    handle = await runner.start(node.request())
    engine.api.post("/containers/stopping/kill").raise_for_status()
    end, _ = await node.follow(runner, handle)
    assert end.exit_code != 0
    assert "memory" not in (end.failure or "")


async def test_a_container_that_someone_kills_has_not_run_out_of_memory(engine, node):
    engine.require_memory_limits()
    runner = node.runner(**NEW, mem_limit="64m", command="sleep 700")
    handle = await runner.start(node.request())
    engine.api.post(f"/containers/{handle}/kill").raise_for_status()
    end, _ = await node.follow(runner, handle)
    assert (end.exit_code, end.failure.partition(";")[0]) == (137, "the container was killed with SIGKILL")


@pytest.mark.parametrize("engine", ["Docker"], indirect=True)
@pytest.mark.parametrize(
    ("streams", "exit_code", "is_wrapped", "is_known"),
    [("1 2", 0, True, True), ("1 2", 126, True, True), ("1", 3, False, True), ("1 2", 0, False, False)],
)
async def test_an_exec_that_docker_gives_up_lasts_as_long_as_its_process(
    engine, node, open_node, streams, exit_code, is_wrapped, is_known
):
    talk = f"for n in {streams}; do echo more >&$n; done"
    command = f"until [ -e /shared/go ]; do {talk}; sleep 0.1; done; {talk}; touch /shared/end; exit {exit_code}"
    runner, ends = node.runner(**RUNNING, command=command), []
    handle = await runner.start(node.request(**{} if is_wrapped else {"no.shell": "1"}))
    with anyio.move_on_after(0):
        await node.follow(runner, handle)
    if streams == "1 2":
        await node.wait_for(lambda: engine.api.get(f"/exec/{handle.split('/')[1]}/json").json()["ExitCode"] == 126)
    successor = await open_node(engine.environ)

    async def follow():
        end, _ = await successor.follow(successor.runner(**RUNNING, command=command), handle)
        ends.append((end, (engine.shared / "end").exists()))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(follow)
        await node.wait_for(lambda: ends or execs.POLL_INTERVAL * 2 in successor.host.clock.sleeps)
        (engine.shared / "go").touch()
    ((end, was_over),) = ends
    assert (was_over, "another daemon" in end.missing_output) == (True, True)
    assert (end.exit_code, end.lost) == ((exit_code, False) if is_known else (1, True))


async def test_an_exec_that_docker_has_given_up_can_be_ended(engine, node):
    runner = node.runner(**RUNNING, command="trap '' PIPE; while :; do echo a; echo b >&2; sleep 0.1; done # talker")
    handle = await runner.start(node.request())
    with anyio.move_on_after(0):
        await node.follow(runner, handle)
    if engine.name == "Docker":
        await node.wait_for(lambda: engine.api.get(f"/exec/{handle.split('/')[1]}/json").json()["ExitCode"] == 126)
    await runner.cancel(handle, 600)
    end, _ = await node.follow(runner, handle)
    assert (end.exit_code, end.duration) == (143, None)
    assert [text for text in engine.list_commands("shop-app-1") if "talker" in text] == []


@pytest.mark.parametrize(
    ("command", "exit_code"), [("exit 126", 126), ("exec >/dev/null 2>&1; sleep 0.5; exit 127", 127)]
)
async def test_an_exec_with_a_whole_stream_keeps_its_result_and_lacks_no_output(node, command, exit_code):
    assert await node.run(**RUNNING, command=command) == (RunEnd(exit_code), {})


@FORMS
async def test_a_cut_connection_costs_no_output_or_says_so(engine, node, link, form):
    command = f"echo one; {WAIT.format('go')}; echo two >&2"
    runner = node.runner(**share(engine, form), command=command, host=link.host)
    handle, output = await runner.start(node.request()), defaultdict(bytes)

    async def cut():
        await node.wait_for(lambda: output["stdout"])
        link.cut()
        await node.wait_for(lambda: containers.POLL_INTERVAL in node.host.clock.sleeps)
        (engine.shared / "go").touch()
        if form is RUNNING and engine.name == "Podman":
            # Podman would show the end only after five minutes.
            await node.wait_for(lambda: not any("/shared/go" in text for text in engine.list_commands("shop-app-1")))
            await runner.cancel(handle, 600)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cut)
        end, output = await node.follow(runner, handle, output)
    if form is NEW:
        assert (end, output["stderr"]) == (RunEnd(), b"two\n")
    else:
        assert (end.exit_code, end.failure, "connection to the engine broke" in end.missing_output) == (0, None, True)


async def test_a_container_that_ended_by_itself_has_its_own_duration(engine, node):
    ended, stopped = node.runner(**NEW, command=":"), node.runner(**NEW, command="sleep 700")
    handles = [await runner.start(node.request()) for runner in (ended, stopped)]
    await node.wait_for(lambda: engine.has_stopped(handles[0]))
    for runner, handle in zip((ended, stopped), handles, strict=True):
        await runner.cancel(handle, 0)
    state = engine.inspect(handles[0])["State"]
    took = datetime.fromisoformat(state["FinishedAt"]) - datetime.fromisoformat(state["StartedAt"])
    assert (await node.follow(ended, handles[0]))[0].duration == pytest.approx(max(0, took.total_seconds()), abs=1e-5)
    assert (await node.follow(stopped, handles[1]))[0].duration is None


@pytest.mark.parametrize("tty", [False, True], ids=["plain", "terminal"])
async def test_a_stopped_container_is_started_and_each_run_has_its_own_log_and_result(engine, node, open_node, tty):
    engine.create_container("shop-dump-1", label("shop", "dump"), COUNT, tty, Binds=[engine.mount])
    runner, newline = node.runner(container="shop-dump-1"), b"\r\n" if tty else b"\n"
    first = await runner.start(node.request())
    assert await node.follow(runner, first) == (RunEnd(1), {"stdout": b"run 1" + newline})
    assert await node.run(service="dump", project="shop") == (RunEnd(2), {"stdout": b"run 2" + newline})
    successor = await open_node(engine.environ)
    end, output = await successor.follow(successor.runner(container="shop-dump-1"), first)
    assert (end.exit_code, "started again" in end.missing_output, output) == (1, True, {})


async def test_a_started_container_can_be_ended_and_is_neither_started_twice_nor_removed(engine, node):
    engine.create_container("dump")
    runner = node.runner(container="dump")
    handle = await runner.start(node.request())
    with pytest.raises(StartRefused, match="the container dump is already running"):
        await node.run(container="dump")
    await runner.cancel(handle, 0)
    assert await node.follow(runner, handle) == (RunEnd(137), {})
    node.host.queued.append(RunFinished(replace(RECORD, handle=handle)))
    await node.wait_for(lambda: not node.host.queued)
    await node.shared.cleanup.remove_recorded(math.inf)
    assert engine.list_containers()["dump"] == "exited"
    with pytest.raises(StartRefused, match="run `docker compose create dump`"):
        await node.run(service="dump", project="shop")


async def test_a_repeated_start_runs_once_even_after_the_removal(engine, node, open_node, monkeypatch):
    # The slower start waits until the engine shows the container of the faster one.
    monkeypatch.setattr(client, "OUTAGE_TRIES", 10_000)
    section = share(engine, NEW) | {"command": "echo >> /shared/count; exit 4"}
    request, other = node.request(PASSWORD="first"), await open_node(engine.environ)
    async with anyio.create_task_group() as tasks:
        for each in (node, other):
            tasks.start_soon(each.runner(**section).start, request)
    assert await other.run(request, **section) == (RunEnd(4), {})
    with pytest.raises(StartRefused, match="another deployment"):
        await other.run(replace(request, variables={"PASSWORD": "second"}), **section)
    engine.api.delete(f"/containers/{await node.runner(**section).find(request.occurrence)}").raise_for_status()
    gap = "the container was removed before its log was read to the end"
    assert await other.run(request, **section) == (RunEnd(4, missing_output=gap), {})
    assert (engine.shared / "count").read_text() == "\n"
    await other.run(request, **section, project="staging")
    assert (engine.shared / "count").read_text() == "\n\n"


@FORMS
async def test_a_successor_follows_on_the_same_engine_and_knows_nothing_on_another(engine, node, open_node, form):
    section = share(engine, form) | {"command": f"{WAIT.format('go')}; exit 6"}
    request, runner = node.request(), node.runner(**section)
    handle = await runner.start(request)
    with anyio.move_on_after(0):
        await node.follow(runner, handle)
    with ENGINES["run_engine"](engine.name) as other:
        stranger = await open_node(other.environ)
        assert await stranger.runner(**section).find(request.occurrence) is None
        end, _ = await stranger.follow(stranger.runner(**section), handle)
    assert (end.lost, "unknown" in end.failure, "has no container" in end.failure) == (True, True, True)
    successor = (await open_node(engine.environ)).runner(**section)
    found = await successor.find(request.occurrence)
    (engine.shared / "go").touch()
    gap = None if form is NEW else "another daemon has started the command, and only that one got its output"
    expected = RunEnd(6, missing_output=gap), {}
    assert await node.follow(successor, found) == await node.follow(successor, handle) == expected


async def test_a_container_outlives_a_restart_of_the_engine(engine, node):
    runner = node.runner(**share(engine, NEW), command=f"echo one; {WAIT.format('go')}; echo two")
    handle, output = await runner.start(node.request()), defaultdict(bytes)

    async def crash():
        await node.wait_for(lambda: output["stdout"])
        engine.kill()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(crash)
        with pytest.raises(RunnerUnavailable):
            await node.follow(runner, handle, output)
    engine.start()
    (engine.shared / "go").touch()
    assert await node.follow(runner, handle) == (RunEnd(), {"stdout": b"one\ntwo\n"})


async def test_a_private_image_is_pulled_with_dockers_login(engine, node, open_node, tmp_path):
    with ENGINES["run_registry"](engine, "robot:hunter2") as port:
        section = {"image": f"127.0.0.1:{port}/team/box:private", "network_mode": "none", "command": "echo pulled"}
        with pytest.raises(StartRefused, match=r"cannot pull .*(unauthorized|no basic auth credentials)"):
            await node.run(**section)
        login = {"auth": base64.b64encode(b"robot:hunter2").decode()}
        (tmp_path / "config.json").write_text(json.dumps({"auths": {f"127.0.0.1:{port}": login}}))
        member = await open_node(engine.environ | {"DOCKER_CONFIG": str(tmp_path)})
        assert await member.run(**section) == (RunEnd(), {"stdout": b"pulled\n"})


async def test_a_projects_volume_is_mounted_and_a_missing_one_is_not_created(engine, node):
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.volume": "data"}
    engine.api.post("/volumes/create", json={"Name": "shop_data", "Labels": labels}).raise_for_status()
    await node.run(**NEW, volumes=["shop_data:/data"], command="printf orders > /data/file")
    section = NEW | {"command": ["cat", "/data/file"], "volumes": ["data:/data:ro"]}
    assert await node.run(**section, project="shop") == (RunEnd(), {"stdout": b"orders"})
    with pytest.raises(StartRefused, match=r"only in Compose projects \(shop\); set `project`"):
        await node.run(**section)
    with pytest.raises(StartRefused, match="there is no volume data"):
        await node.run(**section, project="blog")
