"""Tests the callbacks that are deferred while a burst of runs starts."""

from __future__ import annotations

from functools import partial

import pytest

from cronstable.runs.deferred_ends import DeferredEnds


def test_a_flush_runs_callbacks_in_order_and_stops_deferring() -> None:
    deferred, done = DeferredEnds(), list[str]()
    deferred.hold()
    for job, what in (("a", "a1"), ("b", "b1"), ("a", "a2")):
        deferred.submit(job, partial(done.append, what))
    assert done == []
    deferred.flush("a")
    assert done == ["a1", "a2"]
    deferred.release()
    deferred.submit("a", lambda: done.append("a3"))
    assert done == ["a1", "a2", "b1", "a3"]


def test_a_failing_callback_does_not_affect_the_others() -> None:
    deferred, done = DeferredEnds(), list[str]()

    def breaks() -> None:
        raise RuntimeError("broken")

    deferred.hold()
    for work in (breaks, lambda: done.append("second")):
        deferred.submit("a", work)
    with pytest.raises(RuntimeError, match="broken"):
        deferred.flush("a")
    deferred.release()
    assert done == ["second"]
