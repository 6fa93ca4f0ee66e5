"""When the rest of a remote run's output is cut."""

import pytest

from cronstable.api import TransferLimit

MIB = 1 << 20


@pytest.mark.parametrize(
    ("pieces", "is_cut"),
    [
        ([(100, 1)] * 10, False),
        ([(100, 1)] * 11, True),
        ([(MIB, 1)] * 1000, False),
        ([(MIB, 2)] * 11, True),
        ([(1000 * MIB, 1), (100, 11)], True),
        ([(100, 11), (1000 * MIB, 1)], True),
    ],
)
def test_only_a_slow_transfer_after_the_end_is_cut(pieces, is_cut):
    limit = TransferLimit()
    limit.count(100, 3600)
    for size, waited in pieces:
        limit.start()
        limit.count(size, waited)
    assert limit.is_exceeded is is_cut
