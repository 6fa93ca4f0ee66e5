"""What a real engine cannot be made to do, on a mock that answers as the specification of Docker's Engine API says."""

import base64
import json
import os
import socket
import ssl
import tempfile
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import anyio
import pytest
import trustme
from aiohttp import web
from cronstable_docker import execs, output, runner
from cronstable_docker.address import Address
from cronstable_docker.connection import explain_connection
from cronstable_docker.images import HUB, NoCredentials, read_credentials

from cronstable.api import (
    JobOptions,
    Outcome,
    RunEnd,
    RunFinished,
    RunKey,
    RunnerUnavailable,
    RunRecord,
    StartRefused,
    TlsFiles,
)

pytestmark = pytest.mark.anyio
PROJECT, SERVICE = "com.docker.compose.project", "com.docker.compose.service"
NEVER = "0001-01-01T00:00:00Z"


def frame(stream, data):
    return bytes([stream, 0, 0, 0]) + len(data).to_bytes(4, "big") + data


def refuse(status, message):
    return web.json_response({"message": message}, status=status)


class Docker:
    """Containers end as soon as they start, and have no shell. ``faults`` replaces the next call of each name."""

    def __init__(self):
        self.containers, self.execs, self.networks, self.events = {}, {}, [], []
        self.has_image, self.calls, self.faults, self.started = True, [], {}, []
        self.started_at, self.has_live_restore = "2027-01-15T09:00:00Z", False

    def add(self, name, labels, status="running", health=None, created=None, **config):
        state = {"Status": status, "ExitCode": 0, "OOMKilled": False, "FinishedAt": NEVER}
        found = {"Id": f"{len(self.calls):06}{len(self.containers):058}"[::-1], "Name": f"/{name}", "ExecIDs": None}
        found |= {"Created": created or datetime.now(UTC).isoformat(), "Config": {"Labels": labels, **config}}
        self.containers[name] = found | {"State": state | ({"Health": {"Status": health}} if health else {})}
        return self.containers[name]

    def list_calls(self, name):
        return [call for call in self.calls if call.name == name]

    async def handle(self, request):
        if request.path == "/_ping":
            return web.Response(text="OK", headers={"Api-Version": "1.52"})
        version, kind, *rest = request.path.strip("/").split("/")
        assert version == "v1.44"
        action = "delete" if request.method == "DELETE" else rest.pop() if rest else "json"
        name = f"{kind}_{action}" if rest or action != "json" else f"list_{kind}"
        body = await request.json() if request.can_read_body else None
        call = SimpleNamespace(name=name, query=request.query, headers=request.headers, body=body, request=request)
        call.target = "/".join(rest)
        self.calls.append(call)
        if kind == "containers" and rest:
            matching = (one for key, one in self.containers.items() if call.target in (key, one["Id"], one["Id"][:12]))
            if (found := next(matching, None)) is None:
                return refuse(404, "No such container")
            call.container = found
        answer = getattr(self, name)
        return await self.faults.pop(name)(call, answer) if name in self.faults else answer(call)

    def list_containers(self, call):
        key, _, value = json.loads(call.query["filters"])["label"][0].partition("=")
        items = [
            {"Id": one["Id"], "State": one["State"]["Status"], "Labels": one["Config"]["Labels"]}
            for one in self.containers.values()
        ]
        return web.json_response([one for one in items if key in one["Labels"] and value in ("", one["Labels"][key])])

    def containers_json(self, call):
        return web.json_response(call.container)

    def containers_create(self, call):
        if call.query["name"] in self.containers:
            return refuse(409, "Conflict")
        created = self.add(call.query["name"], call.body["Labels"], "created", Env=call.body["Env"])
        return web.json_response({"Id": created["Id"], "Warnings": []}, status=201)

    def containers_start(self, call):
        self.started.append(call.container["Name"])
        call.container["State"] |= {"Status": "exited", "StartedAt": f"2027-01-15T08:00:{len(self.started):02}Z"}
        return web.Response(status=204)

    def containers_logs(self, call):
        return web.Response(body=frame(1, b"one\n") + frame(2, b"oops\n") + frame(1, b"two\n"))

    def containers_delete(self, call):
        del self.containers[call.container["Name"][1:]]
        return web.Response(status=204)

    def containers_exec(self, call):
        self.execs[exec_id := f"e{len(self.execs)}"] = {"Running": False, "ExitCode": None, "CanRemove": False}
        self.execs[exec_id] |= {"command": call.body["Cmd"], "container": call.container["Name"]}
        return web.json_response({"Id": exec_id}, status=201)

    def exec_start(self, call):
        found = self.execs[call.target]
        if found["command"][0] == "/bin/sh":
            found["ExitCode"] = 126
            return web.Response(body=frame(1, b'OCI runtime exec failed: exec: "/bin/sh": no such file\r\n'))
        self.started.append(found["container"])
        found |= {"Running": True} if found["command"] == ["forever"] else {"ExitCode": 7}
        return web.Response(body=b"")

    def exec_json(self, call):
        return web.json_response(self.execs[call.target]) if call.target in self.execs else refuse(404, "No such exec")

    def images_json(self, call):
        return web.json_response({"Id": "sha256:1"}) if self.has_image else refuse(404, "No such image")

    def images_create(self, call):
        self.has_image = True
        return web.Response(text='{"status": "Pulling"}\r\n{"status": "Done"}\r\n')

    def list_networks(self, call):
        return web.json_response(self.networks)

    def networks_bridge(self, call):
        return web.json_response({"Created": self.started_at})

    def list_info(self, call):
        return web.json_response({"LiveRestoreEnabled": self.has_live_restore})

    def networks_connect(self, call):
        return web.Response()

    def list_events(self, call):
        assert int(call.query["since"]) < float(call.query["until"])
        return web.Response(text="".join(json.dumps(event) + "\n" for event in self.events))


async def lose_answer(call, answer):
    answer(call)
    return await lose_request(call, answer)


async def lose_request(call, answer):
    call.request.transport.abort()
    return web.Response()


async def time_out_in_proxy(call, answer):
    answer(call)
    return web.Response(status=504, text="Gateway Timeout")


@pytest.fixture
async def docker(tmp_path):
    docker = Docker()
    docker.server = web.ServerRunner(web.Server(docker.handle, handler_cancellation=True), shutdown_timeout=0.1)
    await docker.server.setup()
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        await web.UnixSite(docker.server, f"{folder}/engine.sock").start()
        docker.environ = {"DOCKER_HOST": f"unix://{folder}/engine.sock", "DOCKER_CONFIG": str(tmp_path)}
        yield docker
        await docker.server.cleanup()


@pytest.fixture
async def node(docker, open_node):
    return await open_node(docker.environ)


def record(handle):
    key = RunKey("run", "backup", 1_800_000_000)
    return replace(RunRecord(key, Outcome.FAILURE, 1, 1.0, 2.0, 1.0), handle=handle)


async def test_composes_keys_become_the_fields_of_the_api(docker, open_node):
    own = docker.add("cron", {PROJECT: "shop"})["Id"]
    db = docker.add("shop-db-1", {PROJECT: "shop", SERVICE: "db"})["Id"]
    for project, name in [("blog", "default"), ("shop", "default"), ("shop", "back")]:
        labels = {PROJECT: project, "com.docker.compose.network": name}
        docker.networks.append({"Name": f"{project}_{name}", "Labels": labels})
    mounts = f"7 6 8:1 /var/lib/docker/containers/{own}/hostname /etc/hostname rw - ext4 /dev/sda1 rw\n"
    node = await open_node(docker.environ, mounts)
    section = {"image": "tool", "command": ["a b"], "entrypoint": "", "user": "7", "working_dir": "/w", "init": True}
    section |= {"volumes": ["/in:/in:ro", "/out:/out:z", "/tmp"], "volumes_from": ["db:ro", "container:db"]}
    section |= {"networks": ["back", "outer"], "hostname": "h", "mem_limit": "1.5G", "cpus": 0.5, "pids_limit": 9}
    await node.run(node.request(API_TOKEN="hunter2"), **section)
    await node.run(image="tool", command="a | b")
    await node.run(image="tool", network_mode="service:db")
    first, second, third = (call.body for call in docker.list_calls("containers_create"))
    assert first.pop("Labels").items() > {("io.cronstable.job", "backup"), ("io.cronstable.project", "shop")}
    assert first == {
        "Image": "tool",
        "Cmd": ["a b"],
        "Entrypoint": [""],
        "User": "7",
        "WorkingDir": "/w",
        "Hostname": "h",
        "Env": ["API_TOKEN=hunter2"],
        "Volumes": {"/tmp": {}},
        "HostConfig": {
            "Binds": ["/out:/out:z"],
            "Mounts": [{"Type": "bind", "Source": "/in", "Target": "/in", "ReadOnly": True}],
            "VolumesFrom": [f"{db}:ro", "db"],
            "NetworkMode": "shop_back",
            "Init": True,
            "Memory": 3 << 29,
            "NanoCpus": 500_000_000,
            "PidsLimit": 9,
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1g"}},
        },
    }
    assert [call.target for call in docker.list_calls("networks_connect")] == ["outer"]
    assert (second["Entrypoint"][:2], second["Cmd"]) == (["/bin/sh", "-c"], ["a | b"])
    assert [body["HostConfig"]["NetworkMode"] for body in (second, third)] == ["shop_default", f"container:{db}"]


async def test_a_healthy_replica_of_the_right_project_is_chosen_at_each_run(docker, node):
    labels = {PROJECT: "shop", SERVICE: "app"}
    docker.add("0-run", labels | {"com.docker.compose.oneoff": "True"})
    docker.add("0-job", labels | {"io.cronstable.job": "other"})
    docker.add("0-image", labels | {"com.docker.compose.version": "2.26.1"})
    docker.add("1", labels, "paused")
    for name, health in [("2", "unhealthy"), ("3", "starting"), ("4", "healthy")]:
        docker.add(name, labels, health=health)
    for name in "432":
        await node.run(service="app", command=["work"])
        docker.containers[name]["State"]["Status"] = "exited"
    assert docker.started == ["/4", "/3", "/2"]
    docker.add("staging", {PROJECT: "staging", SERVICE: "app"})
    with pytest.raises(StartRefused, match="the projects shop, staging each have a service app; set `project`"):
        await node.run(service="app", command=["work"])
    with pytest.raises(StartRefused, match="no container of the service app is running"):
        await node.run(service="app", project="shop", command=["work"])


@pytest.mark.parametrize("fault", [lose_request, lose_answer, time_out_in_proxy])
@pytest.mark.parametrize("call", ["containers_create", "containers_start", "images_create", "list_events"])
async def test_a_container_runs_once_whichever_answer_is_lost(docker, node, call, fault):
    docker.faults[call], docker.has_image = fault, False
    assert await node.run(image="tool") == (RunEnd(), {"stdout": b"one\ntwo\n", "stderr": b"oops\n"})
    assert (len(docker.started), len(docker.containers), docker.faults) == (1, 1, {})


@pytest.mark.parametrize(("fault", "starts"), [(lose_request, 0), (lose_answer, 1), (time_out_in_proxy, 1)])
async def test_the_start_of_an_exec_is_never_repeated(docker, node, monkeypatch, fault, starts):
    monkeypatch.setattr(execs, "UNSTARTED_TIMEOUT", 0)
    docker.add("app", {}, Env=["spring.profile=a"])
    docker.faults["exec_start"] = fault
    end, _ = await node.run(container="app", command=["work"])
    assert (len(docker.list_calls("exec_start")), len(docker.started)) == (1, starts)
    assert (end.exit_code, end.lost) == ((7, False) if starts else (1, True))


@pytest.mark.parametrize(("fault", "starts"), [(lose_request, 0), (lose_answer, 1), (time_out_in_proxy, 1)])
async def test_the_start_of_a_stopped_container_is_never_repeated(docker, node, monkeypatch, fault, starts):
    docker.add("dump", {}, "exited")
    docker.faults["containers_start"] = fault
    if starts:
        assert (await node.run(container="dump"))[0] == RunEnd()
    else:
        monkeypatch.setattr(runner, "START_TIMEOUT", 1)
        with pytest.raises(RunnerUnavailable, match="does not show a start"):
            await node.run(container="dump")
    assert (len(docker.started), len(docker.list_calls("containers_start")) <= 1) == (starts, True)


async def test_without_a_shell_the_engines_list_of_processes_shows_whether_an_exec_runs(docker, node):
    def list_processes(call):
        pids = ["1", "42"] if len(docker.list_calls("containers_top")) < 3 else ["1"]
        return web.json_response({"Titles": ["UID", "PID"], "Processes": [["42", pid] for pid in pids]})

    docker.add("app", {})
    docker.containers_top = list_processes
    one = node.runner(container="app", command=["forever"])
    handle = await one.start(node.request())
    docker.execs[handle.split("/")[1]] |= {"Running": False, "ExitCode": 126, "Pid": 42}
    end, _ = await node.follow(one, handle)
    assert (end.lost, "broke" in end.missing_output, len(docker.list_calls("containers_top"))) == (True, True, 3)


async def test_an_exec_that_the_engine_has_forgotten_has_no_result(docker, node):
    docker.add("app", {})
    one = node.runner(container="app", command=["forever"])
    handle = await one.start(node.request())
    docker.execs.clear()
    end, _ = await node.follow(one, handle)
    assert (end.lost, "forgotten" in end.failure) == (True, True)


@pytest.mark.parametrize("is_silent", [False, True], ids=["broken", "silent"])
async def test_a_failing_log_stream_costs_no_output(docker, node, monkeypatch, is_silent):
    async def keep_running(call, answer):
        call.container["State"]["Status"] = "running"
        return web.Response(status=204)

    async def break_off(call, answer):
        response = web.StreamResponse()
        await response.prepare(call.request)
        await response.write(frame(1, b"one\n") + frame(1, b"two\n")[:-2])
        call.container["State"] |= {"Status": "exited", "ExitCode": 137, "OOMKilled": True}
        return await (anyio.sleep_forever() if is_silent else lose_request(call, answer))

    monkeypatch.setattr(output, "IDLE_CHECK", 0.05)
    docker.faults = {"containers_start": keep_running, "containers_logs": break_off}
    end, streams = await node.run(image="tool")
    assert streams == {"stdout": b"one\ntwo\n", "stderr": b"oops\n"}
    assert end == RunEnd(137, "the container ran out of memory, and a process was killed")


async def test_a_damaged_log_does_not_hide_the_result(docker, node):
    docker.containers_logs = lambda call: web.Response(body=frame(1, b"one\n") + frame(3, b"Error grabbing logs"))
    end, streams = await node.run(image="tool")
    assert (end.exit_code, end.failure, streams) == (0, None, {"stdout": b"one\n"})
    assert "the engine has sent an error" in end.missing_output


@pytest.mark.parametrize(
    ("second_read", "cause"),
    [
        (lambda: web.Response(body=frame(1, b"2\n")), "rotated"),
        (lambda: web.Response(body=frame(1, b"2\n3\n4\n")), "rotated"),
        (lambda: refuse(501, "configured logging driver does not support reading"), "does not support reading"),
    ],
    ids=["shorter", "longer", "refused"],
)
async def test_a_log_that_cannot_be_read_again_is_not_taken_for_whole(docker, node, second_read, cause):
    async def keep_running(call, answer):
        call.container["State"]["Status"] = "running"
        return web.Response(status=204)

    async def follow_and_end(call, answer):
        call.container["State"]["Status"] = "exited"
        return web.Response(body=frame(1, b"1\n2\n"))

    docker.faults = {"containers_start": keep_running, "containers_logs": follow_and_end}
    docker.containers_logs = lambda call: second_read()
    end, streams = await node.run(image="tool")
    assert (end.exit_code, cause in end.missing_output, streams) == (0, True, {"stdout": b"1\n2\n"})


async def test_a_log_that_outlasts_the_grace_period_does_not_hide_the_result(docker, node):
    one, pieces = node.runner(image="tool"), []
    handle = await one.start(node.request())
    docker.containers[handle]["State"]["FinishedAt"] = "2027-01-15T08:00:04Z"

    async def write(stream, data):
        pieces.append(data)
        await one.cancel(handle, 30)
        await node.shared.stops[handle].done.wait()
        node.host.clock.skip(40)

    end = await one.follow(handle, write)
    assert (end.exit_code, end.duration, "`killTimeout`" in end.missing_output) == (0, 3, True)
    assert pieces == [b"one\n", b"[... lines were cut ...]\n"], "failsWhen must see that stderr had a line"


async def test_the_lines_of_a_log_are_passed_on_in_batches(docker, node):
    async def send_line_by_line(call, answer):
        response = web.StreamResponse()
        await response.prepare(call.request)
        for _ in range(5000):
            await response.write(frame(1, b"line\n"))
        return response

    docker.faults["containers_logs"], pieces = send_line_by_line, []

    async def write(stream, data):
        pieces.append(data)

    one = node.runner(image="tool")
    assert await one.follow(await one.start(node.request()), write) == RunEnd()
    assert (b"".join(pieces), len(pieces) < 100) == (b"line\n" * 5000, True)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_long_pull_goes_on_after_the_start_until_the_run_is_ended(docker, node, monkeypatch, is_cancelled):
    pulled = anyio.Event()

    async def pull_slowly(call, answer):
        await pulled.wait()
        return answer(call)

    monkeypatch.setattr(runner, "START_TIMEOUT", 0)
    docker.faults["images_create"] = pull_slowly
    one = node.runner(image="registry.test:5000/team/tool", pull_policy="always")
    handle = await one.start(node.request())
    await node.wait_for(lambda: docker.list_calls("images_create"))
    assert docker.calls[-1].query == {"fromImage": "registry.test:5000/team/tool", "tag": "latest"}
    if is_cancelled:
        await one.cancel(handle, 600)
    else:
        pulled.set()
    end, _ = await node.follow(one, handle)
    assert (end.exit_code, len(docker.containers)) == ((127, 0) if is_cancelled else (0, 1))


async def test_the_errors_of_a_pull_and_a_start_have_no_secret(docker, node, tmp_path):
    async def echo_login(call, answer):
        login = json.loads(base64.urlsafe_b64decode(call.headers["x-registry-auth"]))
        assert login == {"username": "robot", "password": "hunter2?>", "serveraddress": HUB}
        return web.Response(text=json.dumps({"error": f"denied: {login['password']}"}))

    async def echo_variable(call, answer):
        return refuse(400, f"invalid variable {call.container['Config']['Env'][0]}")

    (tmp_path / "config.json").write_text(json.dumps({"auths": {HUB: {"username": "robot", "password": "hunter2?>"}}}))
    docker.faults = {"images_create": echo_login, "containers_start": echo_variable}
    with pytest.raises(StartRefused, match=r"^cannot pull tool: denied: \[redacted\]$"):
        await node.run(image="tool", pull_policy="always")
    with pytest.raises(StartRefused, match=r"invalid variable API_TOKEN=\[redacted\]$"):
        await node.run(node.request(API_TOKEN="hunter3"), image="tool")
    node.host.shown["jobs"] = {"backup": SimpleNamespace(options=JobOptions(secret_files=(("LOGIN", "/login"),)))}
    docker.faults = {"containers_start": echo_variable}
    with pytest.raises(StartRefused, match=r"invalid variable LOGIN=\[redacted\]$"):
        await node.run(node.request(LOGIN="hunter4"), image="tool")
    node.host.shown["jobs"] = {"backup": SimpleNamespace(options=JobOptions(raw={"params": {"PIN": {"secret": True}}}))}
    docker.faults = {"containers_start": echo_variable}
    with pytest.raises(StartRefused, match=r"invalid variable PIN=\[redacted\]$"):
        await node.run(node.request(PIN="hunter5"), image="tool")
    assert not docker.containers


HELPER = """#!/bin/sh
read -r registry; echo noise >&2
case $1:$registry in
  get:token.test) echo '{"Username": "<token>", "Secret": "t"}';;
  get:absent.test) echo credentials not found in native keychain; exit 1;;
  get:broken.test) echo hunter2; exit 1;;
  get:*) echo "{\\"Username\\": \\"${0##*-}\\", \\"Secret\\": \\"$registry\\"}";;
esac
"""
AUTH = {"auth": base64.b64encode(b"u:p:q").decode()}


@pytest.mark.parametrize(
    ("config", "registry", "expected"),
    [
        (None, HUB, {}),
        ({"auths": {"https://r.test/v1/": AUTH}}, "r.test", {"username": "u", "password": "p:q"}),
        ({"auths": {"docker.io": {"identitytoken": "t"}}}, HUB, {"identitytoken": "t"}),
        ({"auths": {"r.test": AUTH}}, "other.test", {}),
        ({"auths": {HUB: {}}, "credsStore": "store"}, HUB, {"username": "store", "password": HUB}),
        (
            {"credsStore": "store", "credHelpers": {"r.test": "ecr"}},
            "r.test",
            {"username": "ecr", "password": "r.test"},
        ),
        ({"credsStore": "store"}, "token.test", {"identitytoken": "t"}),
        ({"credsStore": "store"}, "absent.test", {}),
        ({"credsStore": "store"}, "broken.test", "docker-credential-store gave no credentials"),
        ({"credsStore": "desktop"}, HUB, "docker-credential-desktop is not on the daemon's PATH"),
        ({"auths": {HUB: {"auth": "hunter2"}}}, HUB, "is not a valid Docker configuration"),
    ],
)
async def test_credentials_come_from_dockers_configuration(docker, open_node, tmp_path, config, registry, expected):
    for name in ("store", "ecr"):
        (tmp_path / f"docker-credential-{name}").write_text(HELPER)
        (tmp_path / f"docker-credential-{name}").chmod(0o755)
    if config is not None:
        (tmp_path / "config.json").write_text(json.dumps(config))
    node = await open_node(docker.environ | {"PATH": str(tmp_path)})
    if isinstance(expected, dict):
        assert await read_credentials(registry, docker.environ, node.host) == expected
        return
    with pytest.raises(NoCredentials, match=expected) as raised:
        await read_credentials(registry, docker.environ, node.host)
    assert "hunter2" not in str(raised.value)


async def test_tls_is_verified_and_uses_dockers_variables(docker, open_node, tmp_path):
    authority, context = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.configure_trust(context)
    context.verify_mode = ssl.CERT_REQUIRED
    await web.TCPSite(docker.server, "127.0.0.1", 0, ssl_context=context).start()
    host = f"tcp://127.0.0.1:{docker.server.addresses[-1][1]}"
    node = await open_node(docker.environ | {"DOCKER_HOST": host, "DOCKER_TLS_VERIFY": "1"})
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.pem")
    with pytest.raises(StartRefused, match=r"is not trusted .*DOCKER_CERT_PATH"):
        await node.run(image="tool")
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    client = authority.issue_cert("client")
    client.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    client.private_key_pem.write_to_path(tmp_path / "key.pem")
    assert (await node.run(image="tool"))[0] == RunEnd()


async def test_an_absent_socket_and_a_missing_permission_get_their_remedies(docker, node):
    absent = docker.environ["DOCKER_HOST"] + ".absent"
    for section in ({"image": "tool"}, {"container": "app", "command": "work"}):
        with pytest.raises(StartRefused, match=r"there is no socket .*absent; start Docker, mount its socket"):
            await node.run(**section, host=absent)
    # Root may open any socket, so this error is made up.
    error = OSError()
    error.__cause__ = PermissionError(os.strerror(13))
    assert "`group_add`" in explain_connection(Address("http://docker", "/a.sock", TlsFiles()), error)


async def test_a_removed_container_has_the_exit_code_in_the_event_log(docker, node):
    one, request = node.runner(image="tool"), node.request()
    handle = await one.start(request)
    docker.containers.clear()
    assert (await node.follow(one, handle))[0].failure == f"the result is unknown: the engine has no container {handle}"
    docker.events = [{"Action": "die", "Actor": {"Attributes": {"name": handle, "exitCode": "9"}}}]
    assert await node.runner(image="tool").find(request.occurrence) == handle
    end, _ = await node.run(request, image="tool")
    assert (end.exit_code, "was removed" in end.missing_output, len(docker.started)) == (9, True, 1)


async def test_a_command_that_cannot_be_ended_is_alive(docker, node):
    docker.add("app", {})
    one = node.runner(container="app", command=["forever"])
    handle = await one.start(node.request(CRONSTABLE_RUN_ID="first"))
    await one.cancel(handle, 0)
    await node.wait_for(lambda: node.host.logged("run first cannot be ended"))
    assert await one.is_run_alive(handle)
    docker.execs[handle.split("/")[1]] |= {"Running": False, "ExitCode": 0}
    await node.follow(one, handle)
    assert not await one.is_run_alive(handle)


async def test_a_container_is_removed_after_its_record_and_an_orphan_after_a_day(docker, node):
    def skip_until(condition):
        node.host.clock.skip(10)
        return condition()

    ours, old = {"io.cronstable.creator": "1", "io.cronstable.project": ""}, "2020-01-01T00:00:00.123456789Z"
    docker.add("running", ours, created=old)
    docker.add("recent", ours, "exited")
    docker.add("foreign", ours | {"io.cronstable.project": "blog"}, "exited", created=old)
    docker.add("application", {}, "exited", created=old)
    one = node.runner(image="tool")
    handle = await one.start(node.request())
    await node.follow(one, handle)
    docker.add("orphan", ours, "exited", created=old)
    await node.wait_for(lambda: skip_until(lambda: "orphan" not in docker.containers))
    assert handle in docker.containers
    docker.faults["containers_delete"] = lose_request
    node.host.queued.append(RunFinished(record(handle)))
    await node.wait_for(lambda: skip_until(lambda: handle not in docker.containers))
    assert docker.containers.keys() == {"running", "recent", "foreign", "application"}
    assert {call.query["v"] for call in docker.list_calls("containers_delete")} == {"1"}


@pytest.mark.parametrize(
    ("hour", "has_live_restore", "interrupted"), [(8, False, True), (8, True, False), (10, False, False)]
)
async def test_exit_code_0_proves_nothing_if_the_engine_has_restarted_since(
    docker, node, hour, has_live_restore, interrupted
):
    docker.has_live_restore = has_live_restore
    docker.add("run", {}, "exited")["State"]["FinishedAt"] = f"2027-01-15T{hour:02}:00:00Z"
    end, _ = await node.follow(node.runner(image="box"), "run")
    assert end.interrupted == interrupted


async def test_a_connection_over_tcp_is_probed_before_a_firewall_forgets_it(docker, node, monkeypatch):
    options = []
    monkeypatch.setattr(socket.socket, "setsockopt", lambda self, *option: options.append((self, *option[1:])))
    await web.TCPSite(docker.server, "127.0.0.1", 0).start()
    await node.follow(node.runner(image="box", host=f"tcp://127.0.0.1:{docker.server.addresses[-1][1]}"), "run")
    probed = [one for one, name, seconds in options if name == socket.TCP_KEEPIDLE and seconds < 120]
    assert (probed[0], socket.SO_KEEPALIVE, 1) in options
