"""Open claims share the log with versions that do not know them."""

import json

from cronstable.claims.rules import records
from cronstable.claims.rules.types import Head, KnownSince, Ledger, OpenClaim, Record, RunChanges, Start

HEAD = Head("nonce", "term", 1, "node", "token", 100, 0, 1, KnownSince())


def test_run_changes_are_stored_as_one_more_returned_run_id():
    changes = RunChanges(("a",), ("b",), {"c": OpenClaim('jöb "\ud800', 90, 1, "node", 91, 4, started=True)})
    new, old = Record(HEAD, returned=("r",), changes=changes), Record(HEAD, returned=("r",))
    assert records.decode(records.encode(new)) == new
    document = json.loads(records.encode(new))
    assert isinstance(document["r"].pop(), str)
    assert document == json.loads(records.encode(old))


def test_a_writer_that_logs_no_ends_leaves_no_open_claims():
    ledger = records.apply(Ledger(), 1, Record(HEAD, (Start("job", 100),), changes=RunChanges()))
    assert len(ledger.open) == 1
    assert not records.apply(ledger, 2, Record(HEAD, (Start("job", 101),))).open
