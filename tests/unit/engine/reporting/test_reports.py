"""Tests the routing, ordering, limits and retries of reports."""

import errno
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import UTC
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import Mock

import anyio
import pytest

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.expression import Schedule
from cronstable.messages.notifier_calls import SEND_TIMEOUT
from cronstable.model.events import LeaderChanged, QuorumChanged
from cronstable.model.finding import Problem
from cronstable.model.hooks import Alert
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.job_rules import NO_RULES
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import LeaderChange, Message, Notifier, QuorumLoss, Report
from cronstable.plugin.descriptors import NotifierBackend, Section
from cronstable.plugin.errors import FactoryError, InvalidSettings, NotDelivered
from cronstable.plugin.manager import PluginInfo, Provided
from cronstable.system.event_bus import EventBus
from cronstable.system.files import SystemFiles
from cronstable.system.secret import SecretSource
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import FakeHost
from cronstable_daemon.engine.memory.observer import Observers
from cronstable_daemon.engine.reporting.cluster_events import ClusterEvents
from cronstable_daemon.engine.reporting.delivery import (
    ATTEMPTS,
    QUEUE_LIMIT,
    SHUTDOWN_GRACE,
    NotifierCounts,
)
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules import resending as backlog
from cronstable_daemon.engine.reporting.sections import SectionParser
from tests.masks import make_secrets

NOTHING_UNDONE = SimpleNamespace(undone=SimpleNamespace(list_for_alert=lambda job: ()))
NO_MUTES = SimpleNamespace(
    covers=lambda job: False, is_in_window=lambda job: False, covers_nodes=False, min_problem_duration=0
)
INFO = PluginInfo(name="post", distribution="acme-post", version="1.0", module="m", builtin=False)


def configure(notify: Json) -> SimpleNamespace:
    return SimpleNamespace(
        jobs=(),
        cluster=None,
        name_node=lambda hostname: hostname,
        rules=NO_RULES,
        sections={} if notify is None else {"notify": notify},
    )


@dataclass
class World:
    """The messages that notifiers received. ``hang``, ``refuse`` and similar fields name misbehaving targets."""

    host: FakeHost
    bus: EventBus
    current: LoadedConfig
    reports: ReportSender
    reported: list[tuple[str, str]] = field(default_factory=list)
    tries: list[tuple[str, float]] = field(default_factory=list)
    hang: set[str] = field(default_factory=set)
    errors: dict[str, list[Exception]] = field(default_factory=dict)

    def reload(self, notify: Json) -> None:
        self.current.set_config(configure(notify))
        self.reports.load()

    def logged(self, text: str) -> list[str]:
        return self.host.logged(text)

    async def delivered(self, count: int, within: float = 1000.0) -> None:
        await until(lambda: len(self.reported) >= count, within=within, what=f"{count} messages")


class FakeNotifier:
    def __init__(self, world: World, to: str) -> None:
        self._world = world
        self._to = to

    async def send(self, message: Message) -> None:
        world = self._world
        world.tries.append((self._to, world.host.clock.now().boot))
        await anyio.lowlevel.checkpoint()
        if self._to in world.hang:
            await anyio.sleep_forever()
        waiting = world.errors.get(self._to)
        if waiting:
            raise waiting.pop(0)
        world.reported.append((self._to, label(message)))


def label(message: Message) -> str:
    match message:
        case Report():
            return f"{message.job.name} {message.event} {message.record.key.run_id}"
        case LeaderChange():
            return f"leader={message.is_leader} {message.reason}"
        case QuorumLoss():
            return f"quorum lost: {message.detail}"


def parse(section: Section) -> object:
    to = section.get("to")
    if to == "broken":
        raise InvalidSettings([Problem(("to",), "nobody is called that")])
    if to == "worse":
        raise ZeroDivisionError("the password is sesame")
    return to


def world(body: Callable[[World], Awaitable[None]]) -> World:
    async def run() -> World:
        host = FakeHost(VirtualClock.of_loop(), fs=SystemFiles())
        bus, loaded = EventBus(host.log), LoadedConfig(configure(None), "host-1")
        backend = NotifierBackend(name="post", factory="m:f", parse=parse)
        other = NotifierBackend(name="fax", factory="m:f", parse=parse)

        def make(provided: Provided[NotifierBackend], settings: object, host: Host) -> Notifier:
            if settings == "unmade":
                raise ImportError("no module named sesame")
            if settings == "faulty":
                raise ValueError
            return FakeNotifier(created, str(settings))

        tasks = anyio.create_task_group()
        reports = ReportSender(
            advisers=NOTHING_UNDONE,
            tasks=tasks,
            loaded=loaded,
            notifiers={"post": Provided(backend, INFO), "fax": Provided(other, INFO)},
            make=make,
            mask=make_secrets(host.clock, host.threads).mask_answer,
            host=host,
            observers=Observers(host.log),
            mutes=NO_MUTES,
        )
        created = World(host, bus, loaded, reports)
        async with tasks:
            host.events = bus.subscribe
            tasks.start_soon(
                ClusterEvents(
                    loaded=loaded,
                    cluster=None,
                    state=Mock(status=lambda: None),
                    mutes=NO_MUTES,
                    reports=reports,
                    host=host,
                ).run
            )
            await anyio.lowlevel.checkpoint()
            await body(created)
            tasks.cancel_scope.cancel()
        return created

    return run_virtual(run)


def job(name: str = "job", **hooks: Json) -> Job:
    options = JobOptions(raw={event: {"report": report} for event, report in hooks.items()})
    return Job(name, "true", Schedule.parse("* * * * *", job_name=name, zone=UTC), options)


def record(run_id: str = "1", outcome: Outcome = Outcome.FAILURE, name: str = "job") -> RunRecord:
    return RunRecord(RunKey(run_id, name, 0), outcome, 1, 0.0, 1.0, 1.0, fail_reason="why")


def to(whom: str, **more: Json) -> dict[str, Json]:
    return {"post": {"to": whom, **more}}


def over(world: World, which: Job, run_id: str = "1", outcome: Outcome = Outcome.FAILURE) -> None:
    event = "onSuccess" if outcome is Outcome.SUCCESS else "onFailure"
    world.reports.on_report(Report(event, which, record(run_id, outcome, which.name)))


# -- recipients


def test_each_hook_notifies_its_own_reporters() -> None:
    which = job(onFailure=to("f"), onPermanentFailure=to("p"), onSuccess=to("s"), onLate=to("l"))

    async def body(world: World) -> None:
        for number, event in enumerate(("onFailure", "onPermanentFailure", "onSuccess", "onLate"), 1):
            world.reports.on_report(Report(event, which, record(str(number))))
            await world.delivered(number)

    assert world(body).reported == [
        ("f", "job onFailure 1"),
        ("p", "job onPermanentFailure 2"),
        ("s", "job onSuccess 3"),
        ("l", "job onLate 4"),
    ]


def test_nothing_is_sent_without_reporters() -> None:
    async def body(world: World) -> None:
        over(world, job())
        over(world, job(onFailure={"post": {"to": None}, "pager": {"to": "x"}}))
        world.reports.announce(LeaderChange("node-a", True, "node-a", 0.0))
        await anyio.sleep(10)

    reported = world(body)
    assert reported.tries == []
    assert reported.host.log_lines == []


# -- cluster events ---------------------------------------------------------------------------------------------------


def test_leadership_changes_and_quorum_loss_reach_each_notifier_once() -> None:
    async def body(world: World) -> None:
        world.reload({"events": ["leader_change", "quorum_loss"], "report": {**to("a"), "fax": {"to": "b"}}})
        world.bus.emit(QuorumChanged(True, "elected at start", 1.0, "node-a"))
        world.bus.emit(LeaderChanged(True, "node-a", "elected at start", 1.0, "node-a"))
        world.bus.emit(QuorumChanged(False, "the view changed", 2.0, "node-a"))
        world.bus.emit(LeaderChanged(False, None, "the view changed", 2.0, "node-a"))
        await world.delivered(6)
        await anyio.sleep(60)

    expected = ["leader=True elected at start", "quorum lost: the view changed", "leader=False the view changed"]
    reported = world(body).reported
    assert [text for whom, text in reported if whom == "a"] == expected
    assert [text for whom, text in reported if whom == "b"] == expected
    assert len(reported) == 6


@pytest.mark.parametrize(("events", "count"), [(["leader_change"], 1), (["quorum_loss"], 1), ([], 0)])
def test_only_configured_events_are_reported(events: list[Json], count: int) -> None:
    async def body(world: World) -> None:
        world.reload({"events": events, "report": to("a")})
        world.bus.emit(LeaderChanged(True, "node-a", "", 1.0, "node-a"))
        world.bus.emit(QuorumChanged(False, "", 2.0, "node-a"))
        await anyio.sleep(10)

    assert len(world(body).reported) == count


def test_a_stopping_node_reports_lost_leadership_but_not_lost_quorum() -> None:
    async def body(world: World) -> None:
        world.reload({"report": to("a")})
        world.current.stopping = True
        world.bus.emit(QuorumChanged(False, "the daemon is stopping", 1.0, "node-a"))
        world.bus.emit(LeaderChanged(False, None, "the daemon is stopping", 1.0, "node-a"))
        await world.reports.finish()

    assert world(body).reported == [("a", "leader=False the daemon is stopping")]


def test_a_reload_changes_the_recipients() -> None:
    async def body(world: World) -> None:
        message = LeaderChange("node-a", True, "node-a", 0.0)
        for report in (to("a"), to("b"), None):
            world.reload({"report": report} if report else None)
            world.reports.announce(message)
            await anyio.sleep(1)

    assert [whom for whom, _ in world(body).reported] == ["a", "b"]


# -- hanging, order, bounds -------------------------------------------------------------------------------------------


def test_a_notifier_that_hangs_delays_no_other() -> None:
    async def body(world: World) -> None:
        world.hang.add("stuck")
        over(world, job("one", onFailure=to("stuck")))
        over(world, job("two", onFailure=to("fine")))
        over(world, job("one", onFailure={"fax": {"to": "fine"}}))
        start = world.host.clock.now().boot
        await world.delivered(2)
        assert world.host.clock.now().boot - start < 1

    assert sorted(world(body).reported) == [("fine", "one onFailure 1"), ("fine", "two onFailure 1")]


def test_a_hung_send_times_out_and_is_counted() -> None:
    async def body(world: World) -> None:
        world.hang.add("stuck")
        over(world, job(onFailure=to("stuck")))
        await until(lambda: world.logged("timed out after"), within=SEND_TIMEOUT + 1)
        world.hang.clear()
        over(world, job(onFailure=to("stuck")), "2")
        await world.delivered(2)

    done = world(body)
    assert done.logged("could not be told") == ["job job: onFailure: post could not be told: timed out after 60 s"]
    assert done.reports.counts["post"].failed == 1
    assert done.reported == [("stuck", "job onFailure 1"), ("stuck", "job onFailure 2")]


def test_a_notifier_can_set_its_own_timeout() -> None:
    class SlowNotifier:
        longest_send = 300.0

        async def send(self, message: Message) -> None:
            await anyio.sleep(299)
            done.append(message)

    done: list[Message] = []

    async def run() -> None:
        host = FakeHost(VirtualClock.of_loop())
        backend = Provided(NotifierBackend(name="post", factory="m:f"), INFO)
        tasks = anyio.create_task_group()
        reports = ReportSender(
            advisers=NOTHING_UNDONE,
            tasks=tasks,
            loaded=LoadedConfig(configure(None), "host-1"),
            notifiers={"post": backend},
            make=lambda provided, settings, host: SlowNotifier(),
            mask=make_secrets(host.clock, host.threads).mask_answer,
            host=host,
            observers=Observers(host.log),
            mutes=NO_MUTES,
        )
        async with tasks:
            reports.on_report(Report("onLate", job(onLate=to("x")), record()))
            await until(lambda: done, within=400, every=1)

    run_virtual(run)
    assert len(done) == 1


def test_an_exception_in_longest_send_loses_only_that_message() -> None:
    class Broken:
        @property
        def longest_send(self) -> float:
            raise ZeroDivisionError

        async def send(self, message: Message) -> None:
            raise AssertionError("without a bound it is not asked")

    async def run() -> ReportSender:
        host = FakeHost(VirtualClock.of_loop())
        backend = Provided(NotifierBackend(name="post", factory="m:f"), INFO)
        tasks = anyio.create_task_group()
        reports = ReportSender(
            advisers=NOTHING_UNDONE,
            tasks=tasks,
            loaded=LoadedConfig(configure(None), "host-1"),
            notifiers={"post": backend},
            make=lambda provided, settings, host: Broken(),
            mask=make_secrets(host.clock, host.threads).mask_answer,
            host=host,
            observers=Observers(host.log),
            mutes=NO_MUTES,
        )
        async with tasks:
            reports.on_report(Report("onLate", job(onLate=to("x")), record()))
            await until(lambda: reports.counts["post"].failed, within=400, every=1)
        return reports

    assert run_virtual(run).counts["post"] == NotifierCounts(failed=1)


def test_messages_of_one_job_keep_their_order_though_their_sections_differ() -> None:
    failing, fine = job(onFailure=to("f", note="1")), job(onSuccess=to("s"))

    async def body(world: World) -> None:
        world.errors["f"] = [NotDelivered("busy", retry=True)]
        over(world, failing, "1")
        over(world, fine, "2", Outcome.SUCCESS)
        over(world, failing, "3")
        over(world, job("other", onSuccess=to("s")), "4", Outcome.SUCCESS)
        await world.delivered(4)

    reported = world(body).reported
    assert reported[0] == ("s", "other onSuccess 4"), "another job does not wait for this one's retry"
    assert [text for _, text in reported[1:]] == ["job onFailure 1", "job onSuccess 2", "job onFailure 3"]


def test_a_full_queue_drops_the_oldest_and_logs_it() -> None:
    async def body(world: World) -> None:
        world.hang.add("stuck")
        for i in range(QUEUE_LIMIT + 3):
            over(world, job(onFailure=to("stuck")), str(i))
            await anyio.lowlevel.checkpoint()
            await anyio.lowlevel.checkpoint()
        assert world.reports.counts["post"] == NotifierCounts(dropped=2)
        world.hang.clear()
        await world.delivered(QUEUE_LIMIT + 1)

    done = world(body)
    assert done.reports.counts["post"].dropped == 2
    assert (
        done.logged("was not notified")[-1]
        == "job job: onFailure: post was not notified, 1000 others are queued (2 dropped)"
    )
    assert [text.split()[-1] for _, text in done.reported] == [str(i) for i in (0, *range(3, QUEUE_LIMIT + 3))]


def test_an_idle_target_is_discarded() -> None:
    async def body(world: World) -> None:
        for i in range(50):
            over(world, job(onFailure=to(f"someone {i}")), str(i))
        await world.delivered(50)
        await anyio.sleep(1)
        assert vars(world.reports._deliverer)["_targets"] == {}
        assert vars(world.reports._deliverer)["_chains"] == {}

    assert world(body).reports.counts["post"].sent == 50


def test_a_reload_clears_cached_sections() -> None:
    async def body(world: World) -> None:
        over(world, job(onFailure=to("someone")))
        await world.delivered(1)
        assert len(vars(world.reports._sections)["_settings"]) == 1
        world.reload(None)
        assert vars(world.reports._sections)["_settings"] == {}

    assert world(body).reported == [("someone", "job onFailure 1")]


# -- failures ---------------------------------------------------------------------------------------------------------


def test_transient_errors_are_retried_with_backoff() -> None:
    async def body(world: World) -> None:
        world.errors["a"] = [NotDelivered("503", retry=True), OSError("connection refused")]
        over(world, job(onFailure=to("a")))
        await world.delivered(1)

    done = world(body)
    first, second, third = (at for _, at in done.tries)
    assert 0.75 <= second - first <= 1.25
    assert 3 <= third - second <= 5
    assert done.logged("retrying in")
    assert done.reports.counts["post"].failed == 0


def test_a_requested_retry_delay_is_honoured_up_to_a_limit() -> None:
    async def body(world: World) -> None:
        world.errors["a"] = [NotDelivered("429", retry=True, after=12), NotDelivered("429", retry=True, after=9999)]
        over(world, job(onFailure=to("a")))
        await world.delivered(1)

    first, second, third = (at for _, at in world(body).tries)
    assert second - first == pytest.approx(12)
    assert third - second == pytest.approx(30)


def refuse(world: World, whom: str, times: int, **keys: bool) -> None:
    world.errors[whom] = [NotDelivered("503", retry=True, **keys)] * times


@pytest.mark.parametrize(("outcome", "partial"), [(Outcome.SUCCESS, False), (Outcome.FAILURE, True)])
def test_a_success_or_a_partly_delivered_failure_gets_few_attempts(outcome: Outcome, partial: bool) -> None:
    async def body(world: World) -> None:
        refuse(world, "a", 10, partial=partial)
        over(world, job(onFailure=to("a"), onSuccess=to("a")), outcome=outcome)
        await anyio.sleep(600)
        assert world.logged("could not be told")

    assert len(world(body).tries) == ATTEMPTS


def test_a_failure_report_is_tried_until_the_receiver_is_back() -> None:
    async def body(world: World) -> None:
        refuse(world, "a", 8)
        over(world, job(onFailure={**to("a"), "fax": {"to": "fine"}}))
        await anyio.sleep(600)

    done = world(body)
    assert done.reported == [("fine", "job onFailure 1"), ("a", "job onFailure 1")]
    times = [at for whom, at in done.tries if whom == "a"][ATTEMPTS - 1 :]
    assert [round(later - at) for at, later in pairwise(times)] == [5, 10, 20, 30, 30, 30]
    assert done.reports.counts["post"] == NotifierCounts(sent=1, failed=1)


def test_a_failure_report_is_given_up_after_a_day_or_a_refusal() -> None:
    async def body(world: World) -> None:
        refuse(world, "down", 10_000)
        refuse(world, "gone", 4)
        world.errors["gone"].append(NotDelivered("404"))
        over(world, job("one", onFailure=to("down")))
        over(world, job("two", onFailure=to("gone")))
        await anyio.sleep(backlog.KEEP_TRYING - 1)
        assert world.logged("not tried again") == ["job two: onFailure: post is not tried again: 404"]
        await anyio.sleep(60)
        assert len(world.logged("not tried again")) == 2
        assert vars(world.reports._deliverer)["_targets"] == {}

    assert world(body).reported == []


def test_a_waiting_failure_report_delays_no_other_message_and_precedes_its_job() -> None:
    which = job(onFailure=to("a"), onSuccess=to("a"), onPermanentFailure=to("pager"))

    async def body(world: World) -> None:
        refuse(world, "a", 6)
        over(world, which, "1")
        await until(lambda: not world.errors["a"], within=60)
        over(world, job("other", onSuccess=to("a")), "2", Outcome.SUCCESS)
        world.reports.on_report(Report("onPermanentFailure", which, record("1")))
        await anyio.sleep(1)
        assert sorted(world.reported) == [("a", "other onSuccess 2"), ("pager", "job onPermanentFailure 1")]
        over(world, which, "3", Outcome.SUCCESS)
        await anyio.sleep(1)

    assert world(body).reported[2:] == [("a", "job onFailure 1"), ("a", "job onSuccess 3")]


def test_a_full_backlog_drops_from_the_job_that_has_the_most(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "LIMIT", 3)

    async def body(world: World) -> None:
        refuse(world, "a", 10_000)
        over(world, job("rare", onFailure=to("a")), "0")
        for number in "1234":
            over(world, job(onFailure=to("a")), number)
        await anyio.sleep(100)
        world.errors.clear()
        await anyio.sleep(100)

    assert sorted(text[-1] for _, text in world(body).reported) == ["0", "3", "4"]


def test_a_waiting_failure_report_follows_a_corrected_section() -> None:
    async def body(world: World) -> None:
        refuse(world, "typo", 10_000)
        over(world, job(onFailure=to("typo")))
        await anyio.sleep(100)
        world.current.set_config(SimpleNamespace(jobs=(job(onFailure=to("right")),), sections={}))
        await anyio.sleep(100)

    assert world(body).reported == [("right", "job onFailure 1")]


@pytest.mark.parametrize("is_back", [False, True])
def test_shutdown_tries_a_waiting_failure_report_once_more(is_back: bool) -> None:
    async def body(world: World) -> None:
        refuse(world, "a", ATTEMPTS + (not is_back))
        over(world, job(onFailure=to("a")))
        await until(lambda: world.logged("could not be told"), within=60)
        with anyio.fail_after(0.1):
            await world.reports.finish()

    done = world(body)
    assert (len(done.tries), len(done.reported)) == (ATTEMPTS + 1, is_back)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (NotDelivered("the server answers 404"), "the server answers 404"),
        (InvalidSettings([Problem(("fromFile",), "the secret is empty")]), "the secret is empty"),
        (ValueError("bad address https://sesame"), "ValueError in the notifier"),
    ],
)
def test_a_permanent_error_is_logged_once_without_foreign_error_text(error: Exception, expected: str) -> None:
    async def body(world: World) -> None:
        world.errors["a"] = [error]
        over(world, job(onFailure=to("a")))
        await until(lambda: world.logged("could not be told"), within=60)
        await anyio.sleep(30)

    done = world(body)
    *places, last = [text for _, text in done.host.log_lines]
    assert last == f"job job: onFailure: post could not be told: {expected}"
    if isinstance(error, ValueError):
        assert places.pop().startswith(f"job job: onFailure: {expected} (")
    assert not places
    assert len(done.tries) == 1
    assert done.reports.counts["post"].failed == 1


def test_a_failure_is_reported_when_its_secret_is_back(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    secret, send = tmp_path / "secret", FakeNotifier.send

    async def body(world: World) -> None:
        async def send_with_secret(notifier: FakeNotifier, message: Message) -> None:
            await SecretSource(from_file=str(secret)).reveal(world.host)
            await send(notifier, message)

        monkeypatch.setattr(FakeNotifier, "send", send_with_secret)
        over(world, job(onFailure=to("a")))
        await anyio.sleep(600)
        secret.write_text("sesame")
        await world.delivered(1, within=60)

    world(body)


@pytest.mark.parametrize(
    ("whom", "expected"),
    [
        ("broken", "nobody is called that"),
        ("worse", "ZeroDivisionError in the notifier"),
        ("unmade", "ImportError in the notifier"),
    ],
)
def test_a_failing_notifier_factory_affects_no_other_notifier(whom: str, expected: str) -> None:
    async def body(world: World) -> None:
        over(world, job(onFailure={**to(whom), "fax": {"to": "fine"}}))
        await world.delivered(1)
        await until(lambda: world.logged("could not be told"), within=10)

    done = world(body)
    assert done.reported == [("fine", "job onFailure 1")]
    assert [line for line in done.logged("post could not be told") if expected in line]
    assert done.logged("sesame") == []


def hide(cause: Exception, error: Exception) -> Exception:
    """Return ``error`` as after ``raise error from None`` in a handler of ``cause``."""
    error.__context__, error.__suppress_context__ = cause, True
    return error


NO_FILES = OSError(errno.EMFILE, "Too many open files")
LIMITS = [
    NO_FILES,
    MemoryError(),
    ImportError(f"x.so: cannot open shared object file: {os.strerror(errno.EMFILE)}"),
    hide(RuntimeError("can't start new thread"), TimeoutError()),
    hide(NO_FILES, InvalidSettings([Problem((), "the secret cannot be read")])),
    hide(BlockingIOError(errno.EAGAIN, "no process"), NotDelivered("cannot start")),
    hide(ExceptionGroup("", [NO_FILES]), ValueError()),
]
MESSAGES = {
    "failure": lambda world: over(world, job(onFailure=to("ops"))),
    "success": lambda world: over(world, job(onSuccess=to("ops")), outcome=Outcome.SUCCESS),
    "alert": lambda world: world.reports.send_alert(
        Report("onFailure", job(), record(), alert=Alert("failing", 1, 0.0, None)), to("ops"), lambda name: None
    ),
    "notify": lambda world: world.reports.announce(LeaderChange("a", True, "a", 0.0, "elected", "host-1")),
}


@pytest.mark.parametrize("kind", MESSAGES)
@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("__init__", FactoryError("post", "m:f", "did not load")),
        ("__init__", ModuleNotFoundError()),
        ("send", ModuleNotFoundError()),
        ("send", hide(ModuleNotFoundError(), NotDelivered("failed"))),
    ],
)
def test_a_message_is_sent_when_its_notifier_can_be_imported(kind: str, step: str, error: Exception) -> None:
    async def body(world: World) -> None:
        world.reload({"report": to("ops")})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(FakeNotifier, step, Mock(side_effect=error))
            MESSAGES[kind](world)
            await world.host.clock.sleep(600)
            assert [entry.is_retrying for entry in world.reports.undelivered] == [True]
        await world.host.clock.sleep(2 * backlog.MAX_DELAY)
        assert (len(world.reported), world.reports.undelivered) == (1, ())

    world(body)


@pytest.mark.parametrize(
    ("kind", "error"), [*((kind, NO_FILES) for kind in MESSAGES), *(("failure", error) for error in LIMITS[1:])]
)
@pytest.mark.parametrize("step", ["parse_notifier_settings", "create", "send"])
def test_a_message_outlives_a_limit_of_the_machine(step: str, kind: str, error: Exception) -> None:
    def fail(*_: object) -> None:
        raise error

    async def body(world: World) -> None:
        world.reload({"report": to("ops")})
        with pytest.MonkeyPatch.context() as patch:
            if step == "parse_notifier_settings":
                patch.setattr(f"{SectionParser.__module__}.{step}", fail)
            else:
                patch.setattr(FakeNotifier, "__init__" if step == "create" else "send", fail)
            MESSAGES[kind](world)
            await world.host.clock.sleep(600)
            assert [entry.is_retrying for entry in world.reports.undelivered] == [True]
        await world.host.clock.sleep(600)

    done = world(body)
    assert len(done.reported) == 1
    assert len(done.logged("at a limit of processes, open files or memory)")) >= 1
    assert len(done.logged("could not be told")) == 1


def test_a_limit_of_files_is_noticed_though_the_notifier_hides_it() -> None:
    def fail(*_: object) -> None:
        raise NO_FILES

    async def body(world: World) -> None:
        world.host.fs.open = fail
        world.errors["ops"] = [NotDelivered("cannot be reached", retry=True)] * 10
        MESSAGES["success"](world)
        await world.delivered(1)

    assert [target for target, _ in world(body).reported] == ["ops"]


def test_a_notifier_that_cannot_be_created_is_not_tried_again() -> None:
    async def body(world: World) -> None:
        over(world, job(onFailure=to("faulty")))
        await world.host.clock.sleep(600)
        assert [entry.is_retrying for entry in world.reports.undelivered] == [False]

    assert len(world(body).logged("post")) == 1


# -- shutdown


def test_shutdown_delivers_queued_messages() -> None:
    async def body(world: World) -> None:
        for i in range(5):
            over(world, job(onFailure=to("a")), str(i))
        await world.reports.finish()

    assert len(world(body).reported) == 5


def test_shutdown_waits_at_most_the_grace_period() -> None:
    async def body(world: World) -> None:
        world.hang.add("stuck")
        for i in range(3):
            over(world, job(onFailure=to("stuck")), str(i))
        start = world.host.clock.now().boot
        await world.reports.finish()
        assert world.host.clock.now().boot - start == pytest.approx(SHUTDOWN_GRACE)

    done = world(body)
    assert done.reports.counts["post"].dropped == 2
    assert len(done.logged("the daemon is stopping")) == 3


def test_shutdown_with_empty_queues_is_immediate() -> None:
    async def body(world: World) -> None:
        start = world.host.clock.now().boot
        await world.reports.finish()
        assert world.host.clock.now().boot == start

    assert world(body).reported == []


class SeveralReceivers:
    """A notifier whose receivers are the ``FakeNotifier`` targets in ``names``."""

    def __init__(self, world, *names):
        self.world, self.names = world, list(names)
        world.reports._deliverer._make = lambda *_: self

    async def send(self, message):
        raise AssertionError("each receiver gets its own call")

    async def list_receivers(self):
        return self.names

    async def send_to(self, receiver, message):
        await FakeNotifier(self.world, receiver).send(message)


def list_received(world, receiver):
    return [what for to, what in world.reported if to == receiver]


@pytest.mark.parametrize("trouble", ["hangs", "refuses"])
def test_a_dead_receiver_delays_no_other_and_gets_its_reports_later(trouble):
    async def body(world):
        SeveralReceivers(world, "pager", "chat")
        world.hang, world.errors["pager"] = {"pager"} if trouble == "hangs" else set(), [OSError("down")] * 20
        for run in "123":
            over(world, job(onFailure=to("all")), run)
        await anyio.sleep(0.1)
        assert (len(list_received(world, "chat")), list_received(world, "pager")) == (3, [])
        await anyio.sleep(300)
        world.hang = set()
        await anyio.sleep(3600)
        assert list_received(world, "pager") == list_received(world, "chat")
        assert world.reports.undelivered == ()

    world(body)


def test_a_corrected_receiver_gets_the_report_and_the_others_no_second_one():
    async def body(world):
        notifier = SeveralReceivers(world, "typo", "chat")
        world.errors["typo"] = [OSError("down")] * 1000
        over(world, job(onFailure=to("all")), "1")
        await anyio.sleep(100)
        notifier.names[0] = "pager"
        await anyio.sleep(100)
        assert [receiver for receiver, _ in world.reported] == ["chat", "pager"]

    world(body)


@pytest.mark.parametrize("kinds", [["failing"], ["failing", "recovered"]])
def test_a_receiver_that_was_down_gets_the_latest_alert(kinds):
    async def body(world):
        SeveralReceivers(world, "pager", "chat")
        world.errors["pager"], confirmed = [OSError("down")] * 1000, []
        for kind in kinds:
            event = "onSuccess" if kind == "recovered" else "onFailure"
            report = Report(event, job(), record(), alert=Alert(kind, 1, 0.0))
            world.reports.send_alert(report, to("all"), confirmed.append)
            await anyio.sleep(100)
        assert len(confirmed) == len(kinds)
        world.errors["pager"].clear()
        await anyio.sleep(100)
        assert list_received(world, "pager") == list_received(world, "chat")[-1:]

    world(body)
