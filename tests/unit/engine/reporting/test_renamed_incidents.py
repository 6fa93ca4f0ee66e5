"""A renamed job has one incident, although its old and its new name may each have had one."""

import pytest

from cronstable_daemon.engine.reporting.rules.alerts import Incident, merge_renamed


def make_incident(suppressed):
    return Incident("charge", {}, since=1.0, changed_at=1.0, suppressed=suppressed)


@pytest.mark.parametrize(
    ("present", "renamed", "merged"),
    [
        ((), ("onFailure",), ("onFailure",)),
        (("onFailure",), (), ("onFailure",)),
        (("onLate", "onFailure"), ("onFailure", "onPermanentFailure"), ("onLate", "onFailure", "onPermanentFailure")),
    ],
)
def test_each_report_that_a_mute_suppresses_under_either_name_is_listed_once(present, renamed, merged):
    assert merge_renamed(make_incident(present), make_incident(renamed)).suppressed == merged
