"""A date that the node cannot check is not accepted in silence."""

from datetime import UTC
from unittest.mock import Mock

import pytest

from cronstable_daemon.cli.remote.client import ConnectionLost, NodeError
from cronstable_daemon.cli.remote.date_check import check_period


@pytest.mark.parametrize(("error", "warns"), [(ConnectionLost("no answer"), True), (NodeError("too old"), False)])
def test_a_check_that_fails_is_told(capsys, error, warns):
    check_period(Mock(get=Mock(side_effect=error)), "charge", UTC, ("2027-01-14", "2027-01-14"), 1_800_000_000)
    assert ("was not checked against the history of charge" in capsys.readouterr().err) == warns
