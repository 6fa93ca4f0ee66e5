import pytest

from cronstable.api import RunKey
from cronstable.model.rows import make_unknown_end_row


@pytest.mark.parametrize(("at", "duration"), [(130.0, 30.0), (40.0, 0.0)], ids=["later", "clock set back"])
def test_the_duration_of_a_run_with_an_unknown_end_is_never_negative(at, duration):
    row = make_unknown_end_row(RunKey("1", "backup", 100), started_at=100.0, at=at, reason="interrupted")
    assert row.duration == duration
