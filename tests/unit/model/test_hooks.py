"""Which hooks follow from the end of a run."""

import pytest

from cronstable.model.hooks import select_hooks
from cronstable.model.runs import Outcome


@pytest.mark.parametrize(
    ("outcome", "will_retry", "hooks"),
    [
        (Outcome.SUCCESS, False, ("onSuccess",)),
        (Outcome.FAILURE, True, ("onFailure",)),
        (Outcome.FAILURE, False, ("onFailure", "onPermanentFailure")),
        (Outcome.UNKNOWN, False, ("onFailure", "onPermanentFailure")),
        (Outcome.CANCELLED, False, ()),
        (Outcome.SKIPPED, False, ()),
    ],
)
def test_the_hooks_of_an_outcome(outcome: Outcome, will_retry: bool, hooks: tuple[str, ...]) -> None:
    assert select_hooks(outcome, will_retry=will_retry) == hooks


def test_nothing_but_a_failure_depends_on_retries() -> None:
    for outcome in set(Outcome) - {Outcome.FAILURE, Outcome.UNKNOWN}:
        assert select_hooks(outcome, will_retry=True) == select_hooks(outcome, will_retry=False)
