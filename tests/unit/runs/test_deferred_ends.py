"""Tests the callbacks that are deferred while a burst of runs starts."""

from __future__ import annotations

from functools import partial

import pytest

from cronstable.runs.deferred_ends import DeferredEnds


def test_a_flush_runs_callbacks_in_order_and_stops_deferring() -> None:
    backlog, done = DeferredEnds(), list[str]()
    backlog.hold()
    for job, what in (("a", "a1"), ("b", "b1"), ("a", "a2")):
        backlog.submit(job, partial(done.append, what))
    assert done == []
    backlog.flush("a")
    assert done == ["a1", "a2"]
    backlog.release()
    backlog.submit("a", lambda: done.append("a3"))
    assert done == ["a1", "a2", "b1", "a3"]


def test_a_failing_callback_does_not_affect_the_others() -> None:
    backlog, done = DeferredEnds(), list[str]()

    def breaks() -> None:
        raise RuntimeError("broken")

    backlog.hold()
    for work in (breaks, lambda: done.append("second")):
        backlog.submit("a", work)
    with pytest.raises(RuntimeError, match="broken"):
        backlog.flush("a")
    backlog.release()
    assert done == ["second"]
