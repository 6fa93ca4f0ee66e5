"""Tests the run observers for statsd, check-ins and resource sampling."""

import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC
from types import MappingProxyType
from unittest.mock import patch

import anyio
import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.runs import LiveRun, Outcome, Resources, RunKey, RunRecord
from cronstable.plugin.contract.system import HttpResponse
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.check_ins.observer import MAX_BODY_BYTES, CheckInSender, build_url, make_run_uuid
from cronstable_daemon.builtin.check_ins.settings import parse_monitor
from cronstable_daemon.builtin.resources.observer import SamplingSettings, Usage, parse_sampling
from cronstable_daemon.builtin.statsd.observer import Statsd, encode_end, encode_start, parse_target
from cronstable_daemon.system.delivery_queue import DeliveryQueue
from tests.daemons import Fleet, Node, virtual

KEY = RunKey("0123456789abcdef", "a", 60)
LIVE = LiveRun(KEY, 4711, 100.0)


def job(**raw: Json) -> Job:
    options = JobOptions(raw=MappingProxyType(raw))
    return Job("a", "true", Schedule.parse("* * * * *", job_name="a", zone=UTC), options)


def record(outcome: Outcome = Outcome.SUCCESS, **facts: object) -> RunRecord:
    return RunRecord(KEY, outcome, 0, 100.0, 101.5, 1.5, **facts)


# -- statsd -----------------------------------------------------------------------------------------------------------


@contextmanager
def udp_server() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(5)
        yield server


def test_statsd_metrics_have_the_documented_format() -> None:
    assert encode_start("cron.a") == b"cron.a.start:1|g\n"
    wanted = b"cron.a.stop:1|g\ncron.a.success:0|g\ncron.a.duration:1500|ms\n"
    assert encode_end("cron.a", success=False, duration=1.5) == wanted
    sampled = encode_end("cron.a", success=False, duration=1.5, used=Resources(0.25, 0.5, 4096))
    assert sampled == wanted + b"cron.a.cpu:750|ms\ncron.a.max_rss:4096|g\n"


def test_a_prefix_cannot_add_metrics() -> None:
    assert parse_target({"statsd": {"prefix": "a:1|c\nb", "host": "h", "port": 1}}).prefix == "a_1_c_b"


def test_each_run_sends_a_datagram_at_its_start_and_at_its_end() -> None:
    with udp_server() as server:
        statsd: Json = {"prefix": "p", "host": "127.0.0.1", "port": server.getsockname()[1]}

        async def scenario() -> None:
            host = FakeHost(VirtualClock.of_loop())
            async with anyio.create_task_group() as tasks:
                queue = DeliveryQueue("statsd metrics", tasks=tasks, clock=host.clock, log=host.log, deadline=3)
                sender = Statsd(queue, host.threads)
                for each in (job(statsd=statsd), job()):
                    sender.on_started(each, LIVE)
                    sender.on_finished(each, record())
                await queue.finish()

        run_virtual(scenario)
        assert [server.recv(1000), server.recv(1000)] == [
            b"p.start:1|g\n",
            b"p.stop:1|g\np.success:1|g\np.duration:1500|ms\n",
        ]
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.recv(1000)


@virtual
async def test_a_run_with_nothing_to_do_is_a_success_for_statsd() -> None:
    with udp_server() as server:
        statsd = {"prefix": "p", "host": "127.0.0.1", "port": server.getsockname()[1]}
        fleet = Fleet({"name": "a", "command": "true", "schedule": "0 8 * * *", "statsd": statsd, "skipExitCodes": [1]})
        fleet.failing.add("a")
        async with fleet.running():
            node = await fleet.start()
            await fleet.wait_until(5)
            assert [row.outcome for row in node.get_rows("a")] == [Outcome.SKIPPED]
        assert [server.recv(1000), server.recv(1000)] == [
            b"p.start:1|g\n",
            b"p.stop:1|g\np.success:1|g\np.duration:0|ms\n",
        ]


@virtual
async def test_a_daemon_sends_the_last_datagram_before_it_exits() -> None:
    with udp_server() as server:
        statsd = {"prefix": "p", "host": "127.0.0.1", "port": server.getsockname()[1]}
        async with Fleet(job(statsd=statsd), lasts=5.0).running() as fleet:
            node = await fleet.start()
            run = node.threads.run

            async def run_slowly(call, **keys):
                await anyio.sleep(1 if keys.get("lane") == "statsd" else 0)
                return await run(call, **keys)

            node.threads.run = run_slowly
            await fleet.wait_until(1)
            await node.stop()
        assert server.recv(1000) == b"p.start:1|g\n"
        assert server.recv(1000) == b"p.stop:1|g\np.success:1|g\np.duration:5000|ms\n"


# -- check-ins --------------------------------------------------------------------------------------------------------


class FakeMonitor:
    """A fake check-in service that records requests and returns ``status`` or hangs."""

    def __init__(self, status: int = 200, *, hangs: bool = False, method: str = "POST") -> None:
        self.method = method
        self.status = status
        self.hangs = hangs
        self.seen: list[tuple[str, bytes]] = []

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: float,
        tls: object = None,
    ) -> HttpResponse:
        assert method == self.method
        if self.hangs:
            await anyio.sleep(timeout)
            raise TimeoutError
        self.seen.append((url, content))
        return HttpResponse(self.status, {}, b"")


def check_in(monitor: Json, *ends: RunRecord, switch: FakeMonitor | None = None) -> tuple[FakeMonitor, FakeHost]:
    to = switch or FakeMonitor()

    async def scenario() -> FakeHost:
        host = FakeHost(VirtualClock.of_loop(), http=to)
        async with anyio.create_task_group() as tasks:
            queue = DeliveryQueue("check-in", tasks=tasks, clock=host.clock, log=host.log, deadline=15)
            listener = CheckInSender(queue, host)
            listener.on_started(job(monitor=monitor), LIVE)
            for end in ends:
                listener.on_finished(job(monitor=monitor), end)
            with anyio.fail_after(100):
                await queue.finish(200)
        return host

    return to, run_virtual(scenario)


URL: Json = {"value": "https://hc.example/ping/uuid"}
RID = f"rid={make_run_uuid(KEY.run_id)}"


def test_a_run_checks_in_at_its_start_and_after_its_success() -> None:
    switch, _ = check_in({"url": URL}, record())
    assert switch.seen == [
        (f"https://hc.example/ping/uuid/start?{RID}", b""),
        (f"https://hc.example/ping/uuid?{RID}", b""),
    ]


def test_a_failure_checks_in_with_its_reason_and_the_end_of_its_output() -> None:
    failed = record(Outcome.FAILURE, fail_reason="retcode=3", stdout="x" * MAX_BODY_BYTES, stderr="last words")
    switch, _ = check_in({"url": URL, "start": False}, failed)
    ((url, body),) = switch.seen
    assert url == f"https://hc.example/ping/uuid/fail?{RID}"
    assert body.startswith(b"retcode=3\nxxx")
    assert body.endswith(b"last words")
    assert len(body) == MAX_BODY_BYTES
    short, _ = check_in({"url": URL, "start": False}, record(Outcome.FAILURE, fail_reason="retcode=3"))
    assert short.seen[0][1] == b"retcode=3"


@pytest.mark.parametrize(
    ("base", "template", "url"),
    [
        ("https://h/p/?k=1", "/complete", "https://h/p/complete?k=1"),
        (
            "https://h/p?status=up&k=",
            "?status=down&msg={{ fail_reason }}",
            "https://h/p?k=&status=down&msg=a%26b%20%2F",
        ),
        ("https://h/p/", "?m={{ fail_reason | urlencode }}", "https://h/p/?m=a%26b%20%2F"),
        ("https://h/p", "/{{ exit_status }}?code={{ exit_code }}", "https://h/p/1?code=0"),
        ("", "https://other/{{ name }}/{{ run_id }}", f"https://other/a/{KEY.run_id}"),
        ("", "/fail", None),
        ("https://h/p", "false", None),
    ],
)
def test_a_template_gives_the_address(base, template, url) -> None:
    monitor = {"url": {"value": base}, "method": "GET", "start": False, "fail": template}
    switch, host = check_in(monitor, record(Outcome.FAILURE, fail_reason="a&b /"), switch=FakeMonitor(method="GET"))
    assert switch.seen == ([(url, b"")] if url else [])
    assert host.log_lines == []


def test_an_interrupted_run_checks_in_as_failed_with_whole_characters() -> None:
    interrupted = record(Outcome.UNKNOWN, fail_reason="interrupted", stderr="€" * MAX_BODY_BYTES)
    ((url, body),) = check_in({"url": URL, "start": False}, interrupted)[0].seen
    assert "/fail?" in url
    assert body.decode().startswith("interrupted\n€")


def test_only_enabled_check_ins_and_logs_are_sent() -> None:
    quiet: Json = {"url": URL, "start": False, "success": False, "fail": False}
    assert check_in(quiet, record(), record(Outcome.FAILURE))[0].seen == []
    logs, _ = check_in({"url": URL, "start": False, "success": False, "log": True}, record(stdout="out\n"))
    assert logs.seen == [(f"https://hc.example/ping/uuid/log?{RID}", b"out\n")]


def test_a_cancelled_run_sends_no_final_check_in() -> None:
    assert len(check_in({"url": URL}, record(Outcome.CANCELLED))[0].seen) == 1


def test_the_query_of_an_address_is_kept_and_a_run_id_looks_like_a_uuid() -> None:
    assert build_url("https://h/p/?create=1", "start", "r") == f"https://h/p/start?create=1&rid={make_run_uuid('r')}"
    assert [len(part) for part in make_run_uuid("r").split("-")] == [8, 4, 4, 4, 12]
    assert make_run_uuid("r") != make_run_uuid("s")


@pytest.mark.parametrize(
    ("switch", "says"),
    [(FakeMonitor(404), "HTTP 404"), (FakeMonitor(hangs=True), "no answer in time")],
    ids=["404", "hangs"],
)
def test_a_failed_check_in_is_logged_without_its_url(switch: FakeMonitor, says: str) -> None:
    _, host = check_in({"url": URL}, record(), switch=switch)
    assert ("WARNING", f"check-in of job a: {says}") in host.log_lines
    assert "uuid" not in str(host.log_lines)
    assert "hc.example" not in str(host.log_lines)


@virtual
async def test_a_daemon_sends_the_last_check_in_before_it_exits() -> None:
    class SlowNetwork(Node):
        async def request(self, method, url, **keys):
            await anyio.sleep(2)
            return await super().request(method, url, **keys)

    async with Fleet(job(monitor={"url": URL}), lasts=5.0).running() as fleet:
        fleet.node_class = SlowNetwork
        node = await fleet.start()
        await fleet.wait_until(1)
        await node.stop()
    rid = f"rid={make_run_uuid(fleet.starts[0].run_id)}"
    assert fleet.requests == [f"https://hc.example/ping/uuid/start?{rid}", f"https://hc.example/ping/uuid?{rid}"]


def test_no_repr_of_a_monitor_shows_the_address() -> None:
    assert "hc.example" not in repr(parse_monitor({"monitor": {"url": URL}}))


# -- resources --------------------------------------------------------------------------------------------------------


def sampled(usages: list[Usage | Exception | None], raw: Json, lasts: float) -> tuple[RunRecord, Resources, int]:
    """Run a job in a daemon. Return its record, its usage shortly before the end, and the number of samples."""
    asked: list[int] = []

    def sample(pid: int) -> Usage | None:
        asked.append(pid)
        usage = usages[min(len(asked), len(usages)) - 1]
        if isinstance(usage, Exception):
            raise usage
        return usage

    async def scenario() -> tuple[RunRecord, Resources, int]:
        async with Fleet(job(monitorResources=raw), lasts=lasts).running() as fleet:
            node = await fleet.start()
            await fleet.wait_until(lasts - 0.1)
            now = node.snapshot().resources.get(fleet.starts[0].run_id)
            await fleet.wait_until(30)
            assert node.snapshot().resources == {}
            assert set(asked) == {fleet.starts[0].pid}
            await node.stop()
            assert node.logged("observer") == []
            return node.get_rows("a")[0], now, len(asked)

    with patch("cronstable_daemon.builtin.resources.observer.sample_tree", sample):
        return run_virtual(scenario)


def test_a_run_is_sampled_at_its_interval_and_records_the_peak() -> None:
    usages = [Usage(1.0, 0.5, 100), Usage(2.0, 0.5, 300), Usage(1.5, 0.75, 200)]
    done, now, count = sampled(usages, {"interval": 1, "history": 2}, 2.5)
    assert (now.max_rss, now.rss, now.taken) == (300, 200, 3)
    assert now.cpu_percent == 0.0, "a figure that went back is no negative use"
    assert count == 3
    assert (done.resources.cpu_user, done.resources.cpu_system, done.resources.max_rss) == (2.0, 0.75, 300)
    assert [sample.rss for sample in done.resources.samples] == [300, 200]


def test_a_sampling_error_loses_only_that_sample() -> None:
    usages = [IndexError("a line of /proc that nobody foresaw"), Usage(1.0, 0.5, 100)]
    assert sampled(usages, {"interval": 1}, 1.5)[0].resources.taken == 1


def test_current_usage_comes_from_the_last_two_samples() -> None:
    done, now, _ = sampled([Usage(1.0, 0.5, 100), Usage(2.0, 1.0, 300)], {"interval": 2, "history": 0}, 2.5)
    assert now.cpu_percent == pytest.approx(75.0)
    assert (done.resources.taken, done.resources.samples) == (2, ())


def test_an_exited_process_has_no_usage() -> None:
    assert sampled([None], True, 1.0)[0].resources is None


@pytest.mark.parametrize(
    ("raw", "wanted"),
    [
        ({}, None),
        ({"monitorResources": False}, None),
        ({"monitorResources": {"enabled": False}}, None),
        ({"monitorResources": True}, SamplingSettings(1.0, 120)),
        ({"monitorResources": {"interval": 0.5, "history": 0}}, SamplingSettings(0.5, 0)),
    ],
)
def test_sampling_is_off_unless_asked_for(raw: dict[str, Json], wanted: SamplingSettings | None) -> None:
    assert parse_sampling(raw) == wanted
