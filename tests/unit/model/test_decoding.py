"""Typed decoding rejects damaged records, but keeps those whose damage is in a lenient field."""

import pytest
from msgspec import Struct

from cronstable_daemon.model.decoding import decode_as


class Sample(Struct, rename="camel"):
    at: float
    fail_reason: str = ""
    note: str = ""


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ({"at": 1, "addedLater": []}, Sample(1.0)),
        ({"at": 1, "note": "\udcff"}, Sample(1.0, note="\udcff")),
        ({"at": 1, "failReason": 5, "note": "kept"}, Sample(1.0, note="kept")),
        ({"at": "1", "failReason": 5}, None),
        ({"at": True}, None),
        ({"at": 10**400}, None),
        ({}, None),
        ([1], None),
    ],
)
def test_only_lenient_fields_may_be_damaged(data, expected):
    assert decode_as(Sample, data, lenient=("failReason", "note")) == expected
