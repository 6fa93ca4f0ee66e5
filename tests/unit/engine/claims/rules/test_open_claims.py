"""Open claims share the log with versions that do not know them."""

import json

import pytest
from msgspec.structs import replace

from cronstable_daemon.engine.claims.rules import open_claims, records
from cronstable_daemon.engine.claims.rules.metadata import OUTBOX
from cronstable_daemon.engine.claims.rules.types import (
    CLAIMS_PER_APPEND,
    Head,
    KnownSince,
    Ledger,
    OpenClaim,
    Record,
    RunChanges,
    Start,
    SweepResult,
)

HEAD = Head("nonce", "term", 1, "node", "token", 100, 0, 1, KnownSince())


def test_run_changes_are_stored_as_one_more_returned_run_id():
    changes = RunChanges(
        ((2, 1 << 111),), ((3, 5),), {"c": OpenClaim('jöb "\ud800', 90, 1, "node", 91, 4, 0, started=True)}
    )
    new, old = Record(HEAD, returned=("r",), changes=changes), Record(HEAD, returned=("r",))
    assert records.decode(records.encode(new)) == new
    document = json.loads(records.encode(new))
    assert isinstance(document["r"].pop(), str)
    assert document == json.loads(records.encode(old))


def test_a_copied_claim_can_be_closed_whether_or_not_its_first_record_was_read():
    first = Record(HEAD, (Start("a", 100), Start("b", 100)), changes=RunChanges())
    ledger = records.apply(Ledger(), 1, first)
    second = Record(replace(HEAD, nonce="next", low=2), (Start("c", 200),))
    second = records.decode(records.encode(open_claims.keep_readable(ledger, second, is_full=False)))
    writer, reader = records.apply(ledger, 2, second), records.apply(Ledger(), 2, second)
    third = Record(HEAD, changes=RunChanges(open_claims.pack(writer.open, [first.derive_run_id(0)])))
    for view in (writer, reader):
        assert {claim.job for claim in records.apply(view, 3, third).open.values()} == {"b", "c"}


def test_a_writer_that_logs_no_ends_leaves_no_open_claims():
    ledger = records.apply(Ledger(), 1, Record(HEAD, (Start("job", 100),), changes=RunChanges()))
    assert len(ledger.open) == 1
    assert not records.apply(ledger, 2, Record(HEAD, (Start("job", 101),))).open


@pytest.mark.parametrize(("reports", "stays_open"), [(1, False), (20, True)])
def test_a_claim_stays_open_until_the_log_has_all_the_reports_of_its_run(reports, stays_open):
    """Otherwise, a leader that dies before its next append would leave neither the claim nor the report."""
    ledger = records.apply(Ledger(), 1, Record(HEAD, (Start("job", 100),), changes=RunChanges()))
    metadata = {f"{OUTBOX}report/{number}": "x" * 1000 for number in range(reports)}
    wants = SweepResult(ended=tuple(ledger.open), metadata=metadata)
    changes = open_claims.describe_changes(ledger.open, wants, (), CLAIMS_PER_APPEND)
    ledger = records.apply(ledger, 2, Record(HEAD, changes=changes))
    assert (bool(ledger.open), len(ledger.metadata) < reports) == (stays_open, stays_open)
