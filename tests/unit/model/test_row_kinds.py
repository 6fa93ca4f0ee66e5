"""The kind of a row follows from the fields that every release has stored."""

import pytest

from cronstable.api import Outcome, RowKind, RunKey, RunRecord

CASES = [
    ("success", {}, "success"),
    ("success", {"skip_detail": "checked"}, "confirmation"),
    ("failure", {}, "failure"),
    ("failure", {"fail_reason": "lost: no result"}, "lost"),
    # A runner chooses the text of a failure.
    ("failure", {"fail_reason": "replaced 3 of 5 files"}, "failure"),
    ("failure", {"fail_reason": "interrupted: by the server"}, "failure"),
    ("unknown", {"fail_reason": "interrupted"}, "interrupted"),
    ("unknown", {"fail_reason": "interrupted: may have started"}, "interrupted"),
    ("unknown", {"fail_reason": "the exit code is unknown"}, "unknown"),
    ("cancelled", {"fail_reason": "interrupted: the daemon stops"}, "interrupted"),
    ("cancelled", {"fail_reason": "cancelled"}, "cancelled"),
    ("cancelled", {"fail_reason": "replaced"}, "replaced"),
    ("cancelled", {"fail_reason": "replaced by a run on b"}, "replaced"),
    ("skipped", {"skip_reason": "concurrency-forbid"}, "dropped"),
    ("skipped", {"skip_reason": "queue-full"}, "dropped"),
    ("skipped", {"skip_reason": "slot-held"}, "dropped"),
    ("skipped", {"skip_reason": "disabled"}, "dropped"),
    ("skipped", {"skip_reason": "last-not-succeeded"}, "dropped"),
    ("skipped", {"skip_reason": "downtime"}, "missed"),
    ("skipped", {"skip_reason": "paused", "skip_detail": "dismissed"}, "left_out"),
    ("skipped", {"skip_reason": "no-quorum"}, "not_here"),
    ("skipped", {"skip_reason": "dismissed", "skip_detail": "by hand"}, "dismissal"),
    ("skipped", {"skip_reason": "from-a-later-release"}, "other_skip"),
]


@pytest.mark.parametrize(("outcome", "fields", "kind"), CASES)
def test_the_kind_of_a_row(outcome, fields, kind):
    assert RunRecord(RunKey("", "job", 60), Outcome(outcome), None, None, 61.0, None, **fields).kind is RowKind(kind)
