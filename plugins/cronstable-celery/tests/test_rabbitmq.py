"""The runner against a real RabbitMQ and a real worker. The results are in Redis."""

import json
import runpy
import uuid
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest
from cronstable_celery.engines import open_engines
from cronstable_celery.runner import CeleryRunner
from cronstable_celery.settings import parse
from kombu import Connection, Exchange, Queue

from cronstable.api import Occurrence, RunEnd, StartRefused, StartRequest
from cronstable.testing.host import FakeHost

pytestmark = [pytest.mark.anyio, pytest.mark.integration, pytest.mark.release]
SERVERS = runpy.run_path(str(Path(__file__).with_name("celery_servers.py")))


@pytest.fixture(scope="module")
def anyio_backend():
    return "asyncio"


@pytest.fixture(scope="module")
async def shop(anyio_backend, tmp_path_factory, free_ports):
    host = FakeHost(SERVERS["FastClock"]())
    with (
        SERVERS["run_rabbitmq"](tmp_path_factory.mktemp("rabbitmq"), free_ports) as url,
        SERVERS["Redis"](tmp_path_factory.mktemp("redis"), free_ports, {}, durable=False) as redis,
        SERVERS["run_worker"](redis, url, processes=1),
    ):
        with Connection(url) as connection:
            Queue("celery", Exchange("shop", "topic"), "orders.#").declare(channel=connection.default_channel)
        async with open_engines(host) as engines:

            def make_runner(task, **options):
                keys = {"broker": url, "resultBackend": redis.url, "lostAfter": 3600, "options": options}
                return CeleryRunner(parse({"task": f"shop.{task}", **keys}), host, engines)

            yield SimpleNamespace(runner=make_runner, redis=redis)


def make_request():
    return StartRequest(Occurrence("job", uuid.uuid4().hex), {"CRONSTABLE_FENCE": "7"})


async def follow(runner, handle):
    output = {}

    async def write(stream, data):
        output[stream] = data.decode()

    with anyio.fail_after(60):
        return await runner.follow(handle, write), output


@pytest.mark.parametrize("route", [{}, {"exchange": "shop", "routing_key": "orders.new"}])
async def test_a_task_arrives_with_its_headers(shop, route):
    runner = shop.runner("echo", **route)
    end, output = await follow(runner, await runner.start(make_request()))
    assert (end, json.loads(output["stdout"])) == (RunEnd(), [[], {}, {"cronstable_fence": 7}])


@pytest.mark.parametrize("ignore_result", [False, True])
@pytest.mark.parametrize(
    ("exchange", "cause"),
    [("shop", "the exchange 'shop' has no queue for the routing key 'order.new'"), ("shopp", "no exchange 'shopp'")],
)
async def test_only_the_unroutable_tasks_of_a_burst_are_refused(shop, exchange, cause, ignore_result):
    refusals = {}

    async def start(number):
        route = {"exchange": exchange, "routing_key": "order.new"} if number % 2 else {}
        try:
            await shop.runner("echo", ignore_result=ignore_result, **route).start(make_request())
        except StartRefused as error:
            refusals[number] = str(error)

    async with anyio.create_task_group() as tasks:
        for number in range(5):
            tasks.start_soon(start, number)
    assert sorted(refusals) == [1, 3]
    assert all("cannot route the task" in text and cause in text for text in refusals.values())


async def test_a_successor_finds_a_task_without_a_record_and_can_end_it(shop):
    request, successor = make_request(), shop.runner("wait")
    handle = await shop.runner("wait").start(request)
    shop.redis.wait_for(lambda: shop.redis.call("INFO", "clients")["blocked_clients"])
    shop.redis.call("DEL", f"celery-task-meta-{handle}")
    # A busy worker misses a question.
    with anyio.fail_after(60):
        while (found := await successor.find(request.occurrence)) is None:
            pass
    assert found == handle
    await successor.cancel(handle, 0)
    shop.redis.wait_for(lambda: shop.redis.call("EXISTS", f"celery-task-meta-{handle}"))
    assert "was revoked" in (await follow(successor, handle))[0].failure
