"""Which set-ups the marker ``rotate`` leaves in CI."""

import pytest

from tests.rotation import choose_for_case, choose_for_test


@pytest.mark.parametrize(
    ("setup_count", "by_case"),
    [
        (1, [{0}, {0}]),
        (2, [{0}, {1}, {1}, {0}]),
        (3, [{0}, {1}, {2}]),
        (5, [{0, 2, 4}, {1, 3}]),
    ],
)
def test_each_case_and_each_setup_runs(setup_count, by_case):
    assert [choose_for_case(number, len(by_case), setup_count) for number in range(len(by_case))] == by_case


@pytest.mark.parametrize(
    ("setup_count", "by_test"),
    [
        (1, [{0}, {0}, {0}]),
        (2, [{0}, {1}, {0}]),
        (3, [{0}, {1}, {2}]),
        (4, [{0, 1}, {2, 3}, {0, 1}]),
        (5, [{0, 1}, {2, 3}, {4, 0}]),
        (6, [{0, 1}, {2, 3}, {4, 5}]),
    ],
)
def test_three_tests_with_one_case_cover_all_setups(setup_count, by_test):
    assert [choose_for_test(number, setup_count) for number in range(3)] == by_test
