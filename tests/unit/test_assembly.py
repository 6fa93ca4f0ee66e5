"""The order in which the daemon calls its features."""

from types import SimpleNamespace

from cronstable_daemon.assembly import join_phases
from cronstable_daemon.lifecycle.phases import Phases


def make_feature(name):
    return SimpleNamespace(list_phases=lambda: Phases(on_load=[name], flush_steps=[f"{name} 1", f"{name} 2"]))


def test_a_feature_loads_after_those_that_it_needs_and_flushes_before_them():
    phases = join_phases([make_feature("base"), make_feature("dependent")])
    assert phases.on_load == ["base", "dependent"]
    assert phases.flush_steps == ["dependent 1", "dependent 2", "base 1", "base 2"]
