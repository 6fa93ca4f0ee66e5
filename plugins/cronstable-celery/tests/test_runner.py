"""The runner against a real Redis and a real worker. The tests share client processes, which are slow to start."""

import json
import runpy
import shutil
import signal
import uuid
from contextlib import contextmanager, suppress
from pathlib import Path

import anyio
import psutil
import pytest
import trustme
from celery import Celery
from cronstable_celery import cronstable_runners, poller, process
from cronstable_celery.engines import open_engines
from cronstable_celery.messages import Describe, Locate, Reply, Target
from cronstable_celery.runner import CeleryRunner, make_task_id
from cronstable_celery.settings import parse

from cronstable.api import Occurrence, RunEnd, RunnerUnavailable, StartRefused, StartRequest, TlsFiles
from cronstable.testing.host import FakeHost
from cronstable.testing.runner_contract import RunnerContract

pytestmark = [pytest.mark.anyio, pytest.mark.integration]
SERVERS = runpy.run_path(str(Path(__file__).with_name("celery_servers.py")))


class Harness:
    (backend,) = cronstable_runners()

    def __init__(self, server, host, engines, control):
        self.server, self.host, self.engines, self.control = server, host, engines, control
        self.url = server.url.replace("//", "//daemon:hunter2@")

    def runner(self, task="wait", **keys):
        target = {} if keys.keys() & {"app", "broker"} else {"broker": self.url, "resultBackend": self.url}
        settings = parse({"task": f"shop.{task}", "lostAfter": 3600, **target, **keys})
        return CeleryRunner(settings, self.host, self.engines)

    async def finish(self, handle, exit_code, output):
        self.server.call("RPUSH", f"end:{handle}", json.dumps([exit_code, output.decode()]))

    def list_running(self):
        records = (json.loads(self.server.call("GET", key)) for key in self.server.call("KEYS", "celery-task-meta-*"))
        return [record["task_id"] for record in records if record["status"] == "PENDING"]

    def count_waiting(self):
        return sum(client["cmd"] == "blpop" and "b" in client["flags"] for client in self.server.call("CLIENT LIST"))

    async def count_running(self):
        self.server.wait_for(lambda: self.count_waiting() == len(self.list_running()))
        return self.count_waiting()

    @contextmanager
    def outage(self):
        self.server.call("ACL", "SETUSER", "daemon", "off")
        self.server.call("CLIENT", "KILL", "USER", "daemon")
        try:
            yield
        finally:
            self.server.call("ACL", "SETUSER", "daemon", "on")

    def delete(self, *patterns):
        for pattern in patterns:
            self.server.call("DEL", "none", *self.server.call("KEYS", pattern))


@pytest.fixture(scope="module")
def anyio_backend():
    return "asyncio"


@pytest.fixture(scope="module")
async def engine(anyio_backend, tmp_path_factory, free_ports):
    host = FakeHost(SERVERS["FastClock"]())
    with (
        SERVERS["Redis"](tmp_path_factory.mktemp("redis"), free_ports, {}, durable=False) as server,
        SERVERS["run_worker"](server),
        Celery(broker=server.url, set_as_current=False) as app,
        pytest.MonkeyPatch.context() as patch,
    ):
        server.call("ACL", "SETUSER", "daemon", "on", ">hunter2", "~*", "&*", "+@all")
        patch.setenv("SHOP_URL", server.url)
        patch.setenv("PYTHONPATH", str(SERVERS["HERE"]), prepend=":")
        async with open_engines(host) as engines:
            yield Harness(server, host, engines, app.control)


@pytest.fixture
def harness(engine):
    yield engine
    engine.delete("celery-task-meta-*", "end:*", "idle")


async def test_a_warm_up_starts_the_process_that_later_publishes(harness):
    # The semicolon makes this URL differ from those of other tests, so it has no process yet.
    before, runner = set(psutil.Process().children()), harness.runner(broker=f"{harness.url};", queue="idle")
    await runner.warm_up()
    with anyio.fail_after(20):
        while not (started := set(psutil.Process().children()) - before):
            await anyio.lowlevel.checkpoint()
    await runner.warm_up()
    await runner.start(make_request())
    assert set(psutil.Process().children()) - before == started
    assert harness.server.call("LLEN", "idle") == 1


class TestContract(RunnerContract):
    @pytest.fixture(scope="module")
    @staticmethod
    def anyio_backend():
        return "asyncio"

    @pytest.fixture(autouse=True)
    async def empty_the_worker(self, anyio_backend, harness):
        """The kit uses the same task ids in each test."""
        yield
        for handle in harness.list_running():
            await harness.finish(handle, 0, b"")
        harness.server.wait_for(lambda: not harness.list_running())
        # The queue is in order, so the worker has seen all earlier tasks after this one.
        await run(harness.runner("echo"))
        assert harness.control.broadcast("forget_revoked", reply=True, limit=1, timeout=60)


def make_request(**variables):
    return StartRequest(Occurrence("job", uuid.uuid4().hex), variables)


async def follow(runner, handle):
    output = {}

    async def write(stream, data):
        output[stream] = data.decode()

    with anyio.fail_after(60):
        return await runner.follow(handle, write), output


async def run(runner, **variables):
    return await follow(runner, await runner.start(make_request(**variables)))


async def test_the_task_gets_typed_arguments_and_the_fence_but_no_environment(harness):
    args, kwargs = [1, "1", 1.0, None, True, 2**70, "ü\n"], {"deep": {"list": [False]}}
    runner = harness.runner("echo", args=args, kwargs=kwargs, options={"headers": {"own": 1}})
    end, output = await run(runner, CRONSTABLE_FENCE="7", CRONSTABLE_OCCURRENCE_ID="007", TOKEN="hunter2")
    *arguments, headers = json.loads(output["stdout"])
    assert (end, repr(arguments)) == (RunEnd(), repr([args, kwargs]))
    assert headers == {"own": 1, "cronstable_fence": 7, "cronstable_occurrence_id": "007"}


async def test_the_task_gets_its_parameters_in_a_header(harness):
    runner, request, params = harness.runner("echo"), make_request(), {"Region": "${HOME} {{ 1 }}\n"}
    _, output = await follow(runner, await runner.start(StartRequest(request.occurrence, request.variables, params)))
    assert json.loads(output["stdout"]) == [[], {}, {"cronstable_params": params}]


@pytest.mark.parametrize(
    ("task", "keys", "reason"),
    [
        ("typo", {}, "went to a worker that has not registered 'shop.typo'"),
        ("echo", {"options": {"expires": 0}}, "expired before a worker began it"),
        ("give_up", {"args": ["REJECTED"]}, "was rejected: the lock is taken"),
        ("routed", {"args": [1]}, "raised TypeError: routed() takes 0 positional arguments"),
    ],
)
async def test_a_failure_has_a_plain_reason(harness, task, keys, reason):
    assert reason in (await run(harness.runner(task, **keys)))[0].failure


async def test_the_connections_of_an_app_send_probes_between_tasks(harness):
    for _ in range(2):
        _, output = await run(harness.runner("connected", app="shop"))
    assert json.loads(output["stdout"]) == [[1, 30], [1, 77]]


async def test_a_stored_ignored_is_a_success(harness):
    assert await run(harness.runner("give_up", args=["IGNORED"])) == (RunEnd(), {"stdout": "the lock is taken"})


async def test_the_first_record_outlasts_the_wait_for_the_task(harness):
    handle = await harness.runner(queue="idle", lostAfter=200_000, options={"countdown": 9000}).start(make_request())
    assert 209_000 < harness.server.call("TTL", f"celery-task-meta-{handle}") < 210_000


async def test_a_successor_asks_the_workers_for_tasks_without_a_record(harness):
    jobs = [{}, {"options": {"countdown": 3600}}, {"options": {"ignore_result": True}}]
    requests, found = [make_request() for _ in jobs], {}
    handles = [await harness.runner(**keys).start(request) for keys, request in zip(jobs, requests, strict=True)]
    harness.server.wait_for(lambda: harness.count_waiting() == 2)
    harness.delete("celery-task-meta-*")

    async def find(keys, request):
        runner = harness.runner(**keys)
        # Each call ends before the workers have answered. A busy worker misses a question.
        while found.get(request.occurrence) is None:
            with anyio.move_on_after(1):
                found[request.occurrence] = await runner.find(request.occurrence)

    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            for pair in zip(jobs, requests, strict=True):
                tasks.start_soon(find, *pair)
    for request in requests:
        await harness.finish(make_task_id(request.occurrence), 0, b"")
    assert [found[request.occurrence] for request in requests] == handles
    assert await follow(harness.runner(), handles[0]) == (RunEnd(), {})
    harness.server.wait_for(lambda: harness.count_waiting() == 0)


async def test_a_search_that_times_out_keeps_the_workers_answer(harness, monkeypatch):
    runner, occurrence, requests = harness.runner(), make_request().occurrence, []
    first_call = anyio.CancelScope()

    async def call(request):
        requests.append(type(request))
        if isinstance(request, Describe):
            first_call.cancel()
        await anyio.lowlevel.checkpoint()
        return Reply(stores_result=True, located=[make_task_id(occurrence)])

    engine = harness.engines(Target(None, harness.url, harness.url, TlsFiles()))
    monkeypatch.setattr(engine.client, "call", call)
    monkeypatch.setattr(engine.poller, "_call", call)
    with first_call:
        await runner.find(occurrence)
    assert first_call.cancelled_caught
    assert await runner.find(occurrence) == make_task_id(occurrence)
    assert requests.count(Locate) == 1


async def test_a_lost_task_is_read_until_it_has_a_result(harness, monkeypatch):
    monkeypatch.setattr(poller, "MISSES", 1)
    runner = harness.runner("echo", queue="idle", lostAfter=1)
    handle = await runner.start(make_request(CRONSTABLE_FENCE="7"))
    assert [(await follow(runner, handle))[0].lost for _ in range(2)] == [True, True]
    harness.server.call("RPOPLPUSH", "idle", "celery")
    harness.server.wait_for(lambda: handle not in harness.list_running())
    assert await follow(runner, handle) == (RunEnd(), {"stdout": '[[], {}, {"cronstable_fence": 7}]'})


async def test_an_exception_is_shown_without_the_password_of_a_url(harness):
    handle = await harness.runner().start(make_request())
    await harness.finish(handle, 1, f"cannot reach\n{harness.url}".encode())
    end, output = await follow(harness.runner(), handle)
    assert "raised ValueError: cannot reach redis://***@127.0.0.1" in end.failure
    assert output["stderr"].startswith("Traceback")
    assert "hunter2" not in output["stderr"]


async def test_a_result_that_cannot_be_decoded_fails_its_run(harness):
    harness.server.call("SET", "celery-task-meta-odd", b"\x80\x04")
    assert "cannot be decoded" in (await follow(harness.runner(), "odd"))[0].failure


async def test_the_workers_name_their_running_and_retrying_tasks(harness):
    running, retrying, queued = [
        await harness.runner(queue=q).start(make_request()) for q in ("celery", "celery", "idle")
    ]
    await harness.finish(retrying, "retry", b"")
    harness.server.wait_for(lambda: retrying not in harness.list_running() and harness.count_waiting() == 1)
    client = harness.engines(Target(None, harness.url, harness.url, TlsFiles())).client
    # A busy worker misses a question, so the poller also asks more than once.
    with anyio.fail_after(60):
        while len((reply := await client.call(Locate([running, retrying, queued]))).located) < 2:
            assert queued not in reply.located
    await harness.finish(running, 0, b"")
    assert await follow(harness.runner(), running) == (RunEnd(), {})
    assert set(reply.located) == {running, retrying}


@pytest.mark.parametrize(
    ("task", "keys", "queue", "kind"),
    [("routed", {}, "by-route", "json"), ("decorated", {}, "by-task", "yaml"), ("routed", {"queue": "q"}, "q", "json")],
)
async def test_an_app_chooses_queue_and_serializer(harness, task, keys, queue, kind):
    handle = await harness.runner(task, app="shop", **keys).start(make_request())
    message = json.loads(harness.server.call("LPOP", queue))
    assert (message["headers"]["id"], message["content-type"][-4:]) == (handle, kind)


@pytest.mark.parametrize(
    ("task", "keys"),
    [("quiet", {"app": "shop"}), ("echo", {"app": "shop:rpc"}), ("echo", {"options": {"ignore_result": True}})],
)
async def test_a_task_without_a_stored_result_ends_at_the_broker(harness, task, keys):
    harness.host.log_lines.clear()
    for _ in range(2):
        assert await run(harness.runner(task, queue="idle", **keys)) == (RunEnd(), {})
    assert (harness.server.call("LLEN", "idle"), harness.list_running()) == (2, [])
    assert len(harness.host.log_lines) == ("app" in keys)


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"app": "shopp"}, "there is no module shopp"),
        ({"app": "shop", "args": [1]}, "refused the task: wait.. takes 1 positional argument"),
        ({"options": {"serializer": "jsn"}}, "No encoder installed for jsn"),
        ({"broker": {"fromEnvVar": "SHOP_UNSET"}}, "`broker`: .*empty"),
        ({"broker": {"fromEnvVar": "PYTHONPATH"}}, "`broker` must be a URL"),
    ],
)
async def test_a_mistake_refuses_the_start(harness, keys, reason):
    with pytest.raises(StartRefused, match=reason):
        await harness.runner(**keys).start(make_request())


async def test_a_broker_that_is_back_gets_the_next_task(harness):
    with harness.outage(), pytest.raises(StartRefused, match=r"^the broker cannot be reached: the login was refused$"):
        await harness.runner("echo").start(make_request())
    assert (await run(harness.runner("echo")))[0] == RunEnd()


async def test_a_publish_whose_answer_is_lost_is_not_repeated(harness, monkeypatch):
    async def forward(client):
        with suppress(anyio.BrokenResourceError):
            async with client, await anyio.connect_tcp("127.0.0.1", harness.server.port) as server:
                async for data in client:
                    await server.send(data)
                    answer = await server.receive()
                    if b"LPUSH" in data:
                        return
                    await client.send(answer)

    # The job's own URL must win over this variable.
    monkeypatch.setenv("CELERY_BROKER_URL", harness.url)
    async with await anyio.create_tcp_listener(local_host="127.0.0.1") as listener, anyio.create_task_group() as tasks:
        tasks.start_soon(listener.serve, forward)
        url = f"redis://127.0.0.1:{listener.extra(anyio.abc.SocketAttribute.local_port)}"
        runner, request = harness.runner(broker=url, resultBackend=harness.url, queue="idle"), make_request()
        with pytest.raises(RunnerUnavailable, match="the broker failed"):
            await runner.start(request)
        tasks.cancel_scope.cancel()
    assert harness.server.call("LLEN", "idle") == 1
    assert await runner.find(request.occurrence) is None


async def test_a_client_that_hangs_on_a_frozen_broker_is_replaced(harness, monkeypatch):
    await run(harness.runner("echo"))
    before = set(psutil.Process().children())
    harness.server.process.send_signal(signal.SIGSTOP)
    try:
        monkeypatch.setattr(process, "REPLY_TIMEOUT", 0.2)
        with pytest.raises(RunnerUnavailable, match="did not answer in time"):
            await harness.runner(queue="idle").start(make_request())
    finally:
        monkeypatch.undo()
        harness.server.process.send_signal(signal.SIGCONT)
    assert len(before - set(psutil.Process().children())) == 1
    # This start is given up while the new process loads, so it must never be sent.
    with anyio.move_on_after(0):
        await harness.runner(queue="idle").start(make_request())
    assert (await run(harness.runner("echo")))[0] == RunEnd()
    assert harness.server.call("LLEN", "idle") == 0


async def test_broker_and_backend_verify_the_certificate(harness, tmp_path, free_ports):
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl: apt-get install openssl")
    # This CA has no key usage, so Python's strict mode refuses it.
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout key -out ca"
    await anyio.run_process(command.split(), cwd=tmp_path)
    ca, (port,) = trustme.CA.from_pem((tmp_path / "ca").read_bytes(), (tmp_path / "key").read_bytes()), free_ports(1)
    url, tls = f"rediss://127.0.0.1:{port}", {"ca": str(tmp_path / "ca")}
    runner = harness.runner("echo", broker=url, resultBackend=url, tls=tls)

    def present(issuer, name):
        path = str(tmp_path / uuid.uuid4().hex)
        issuer.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(path)
        files = ("tls-cert-file", path, "tls-key-file", path)
        harness.server.call("CONFIG", "SET", *files, "tls-auth-clients", "no", "tls-port", port)

    for issuer, name in ((trustme.CA(), "127.0.0.1"), (ca, "other.test")):
        present(issuer, name)
        with pytest.raises(StartRefused, match="certificate is not trusted"):
            await runner.start(make_request())
        with pytest.raises(RunnerUnavailable, match="certificate is not trusted"):
            await runner.find(make_request().occurrence)
    present(ca, "127.0.0.1")
    assert (await run(runner))[0] == RunEnd()


async def test_each_start_of_a_burst_gets_its_own_answer(harness):
    accepted = {}

    async def start(number):
        runner = harness.runner(queue="idle", options={"serializer": "json" if number % 7 else "jsn"})
        with suppress(StartRefused):
            accepted[number] = await runner.start(make_request())

    async with anyio.create_task_group() as tasks:
        for number in range(130):
            tasks.start_soon(start, number)
    queued = [json.loads(message)["headers"]["id"] for message in harness.server.call("LRANGE", "idle", 0, -1)]
    assert sorted(accepted) == [number for number in range(130) if number % 7]
    assert sorted(queued) == sorted(accepted.values())
