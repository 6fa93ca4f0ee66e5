"""Tests the first steps of a shutdown."""

from __future__ import annotations

import logging
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from cronstable.daemon.daemon import Daemon
from cronstable.runs.deferred_ends import DeferredEnds
from cronstable.testing.clock import VirtualClock, run_virtual


@pytest.mark.anyio
async def test_deferred_ends_are_reported_before_the_shutdown_begins() -> None:
    launcher = SimpleNamespace(ends=DeferredEnds(), stopping=False, active_count=1)
    do_nothing = SimpleNamespace(
        stop=lambda: None,
        release_adopted=lambda keep: None,
        wake=lambda: None,
        must_end_before_release=lambda run_id: False,
    )
    daemon: Any = SimpleNamespace(
        _log=logging.getLogger("test"),
        _stop=anyio.Event(),
        _announce=lambda *status: None,
        _clock=SimpleNamespace(now=lambda: SimpleNamespace(boot=7.0)),
        parts=SimpleNamespace(
            launcher=launcher,
            retries=do_nothing,
            durable=SimpleNamespace(leave_all=lambda: None),
            in_flight=do_nothing,
            guard=do_nothing,
            scheduler=do_nothing,
        ),
    )
    reported: list[bool] = []
    launcher.ends.hold()
    launcher.ends.submit("a", lambda: reported.append(launcher.stopping))
    Daemon.request_stop(daemon)
    assert reported == [False]
    assert daemon._stop_asked_at == 7.0
    assert launcher.stopping
    assert daemon._stop.is_set()


def test_a_second_stop_request_ends_runs_without_waiting_for_the_store() -> None:
    done: list[str] = []
    daemon: Any = SimpleNamespace(
        _log=logging.getLogger("test"),
        parts=SimpleNamespace(
            launcher=SimpleNamespace(stopping=True, active_count=1),
            cluster=SimpleNamespace(hurry=lambda: done.append("hurry")),
        ),
        _end_runs=lambda: done.append("end"),
    )
    Daemon.request_stop(daemon)
    assert done == ["end", "hurry"]


@pytest.mark.parametrize(("began", "remaining"), [(7.0, 8.0), (12.0, 3.0), (20.0, 0.0)])
def test_earlier_shutdown_steps_count_against_the_grace_period(began: float, remaining: float) -> None:
    ended: list[float] = []

    async def scenario() -> None:
        clock = VirtualClock.of_loop()
        asked = clock.now().boot
        idle = anyio.Event()

        def end_runs() -> None:
            ended.append(clock.now().boot - asked)
            idle.set()
            launcher.active_count = 0

        launcher = SimpleNamespace(active_count=1, wait_idle=idle.wait, get_live_runs=lambda: {"a": ()})
        daemon: Any = SimpleNamespace(
            _log=logging.Logger("test"),
            _clock=clock,
            _forced=False,
            _stop_asked_at=asked,
            _deps=SimpleNamespace(shutdown_grace=15.0),
            parts=SimpleNamespace(launcher=launcher),
            _end_runs=end_runs,
        )
        await clock.sleep(began)
        await Daemon._drain(daemon, anyio.CancelScope())

    run_virtual(scenario)
    assert ended == [began + remaining]


@pytest.mark.parametrize("runs_end_after", [0.0, 3.0, 20.0])
def test_the_grace_period_starts_before_the_lease_is_released(
    lone_daemon: Callable[[VirtualClock], Daemon], monkeypatch: pytest.MonkeyPatch, runs_end_after: float
) -> None:
    reported: list[tuple[float, str]] = []

    async def scenario() -> None:
        clock = VirtualClock.of_loop()
        daemon = lone_daemon(clock)

        def note(what: str) -> None:
            reported.append((clock.now().boot - stopped, what))

        async def takes(seconds: float, what: str) -> None:
            note(what)
            with anyio.CancelScope(shield=True):
                await clock.sleep(seconds)
            note(f"{what} over")

        async def drain_claims() -> None:
            note("inform")
            try:
                await anyio.sleep_forever()
            finally:
                note("inform over")

        monkeypatch.setattr(daemon.parts.claims, "stop", lambda: takes(1.0, "settle"))
        monkeypatch.setattr(daemon.parts.cluster, "stop", lambda reason: takes(4.0, "release"))
        monkeypatch.setattr(daemon.parts.claims, "drain", drain_claims)
        monkeypatch.setattr(daemon.parts.claims, "leave", lambda: takes(0.0, "leave"))
        monkeypatch.setattr(daemon, "_drain", lambda scope: takes(runs_end_after, "runs"))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(daemon.run)
            await clock.sleep(5)
            stopped = clock.now().boot
            daemon.request_stop()

    run_virtual(scenario)
    whole = max(5.0, runs_end_after)
    assert sorted(reported) == sorted(
        [
            (0.0, "settle"),
            (0.0, "runs"),
            (1.0, "settle over"),
            (1.0, "release"),
            (5.0, "release over"),
            (runs_end_after, "runs over"),
            (5.0, "inform"),
            (whole, "inform over"),
            (whole, "leave"),
            (whole, "leave over"),
        ]
    )
