"""Which pauses follow a job to its new name."""

import pytest

from cronstable.api import Pause
from cronstable.model.job_names import JobNames, NameUse
from cronstable_daemon.engine.gate.pause_owners import PauseOwners
from cronstable_daemon.engine.gate.rules.pauses import PauseChange, PauseInterval

RENAMED_AT = 1000


@pytest.mark.parametrize(("given_at", "copies"), [(RENAMED_AT - 60, [("new", "old")]), (RENAMED_AT + 60, [])])
def test_only_a_pause_from_before_a_rename_is_copied_to_the_new_name(given_at, copies):
    """A later one may be for another job, which has taken the old name in an edit that this node still lacks."""
    names = JobNames()
    names.load_uses([NameUse("new", "old", until=RENAMED_AT, given_up_at=RENAMED_AT)], in_use={"new"})
    change = PauseChange("id", given_at, given_at, PauseInterval(given_at, 5000), names=("old",))
    found = PauseOwners(names).copy_for_new_names([change], {"new": Pause("new", 5000, since=given_at)})
    assert [copy.names for copy in found] == copies
