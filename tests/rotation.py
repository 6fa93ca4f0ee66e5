"""The marker ``rotate("setup")``: the set-ups of a test take turns in CI, and the other combinations get ``release``.

A set-up is one combination of the parameters that the marker names. A case is one combination of the other parameters.
"""

import math
import zlib
from collections import defaultdict

import pytest

_TESTS_BY_SETUPS = pytest.StashKey[dict[tuple[str, ...], list[str]]]()


def choose_for_case(case_number, case_count, setup_count):
    """Return the positions of the set-ups for one of several cases. Each case and each set-up runs at least once."""
    turns = min(case_count, setup_count)
    # Each round begins one later. Otherwise two set-ups would keep step with a flag of the cases.
    turn = (case_number + case_number // turns) % turns
    return set(range(turn, setup_count, turns))


def choose_for_test(test_number, setup_count):
    """Return the positions of a third of the set-ups, for a test with one case. The next test gets the next third."""
    share = math.ceil(setup_count / 3)
    return {(test_number * share + step) % setup_count for step in range(share)}


def assign_test_number(collector, name, setups):
    """Number the tests of a file that have the same set-ups. The file's name decides which set-up begins."""
    names = collector.stash.setdefault(_TESTS_BY_SETUPS, {}).setdefault(setups, [])
    if name not in names:
        names.append(name)
    return zlib.crc32(collector.path.name.encode()) + names.index(name)


def mark_repeats(collector, name, items):
    """Apply the marker to the items of one test function. An item that already has ``release`` takes no turn."""
    cases = defaultdict(dict)
    for item in items:
        marker = item.get_closest_marker("rotate")
        if marker and not item.get_closest_marker("release"):
            values = dict(item.callspec.params)
            setup = [values.pop(parameter) for parameter in marker.args]
            cases[repr(values)][repr(setup)] = item
    for case_number, by_setup in enumerate(cases.values()):
        if len(cases) == 1:
            in_ci = choose_for_test(assign_test_number(collector, name, tuple(by_setup)), len(by_setup))
        else:
            in_ci = choose_for_case(case_number, len(cases), len(by_setup))
        for position, item in enumerate(by_setup.values()):
            if position not in in_ci:
                item.add_marker(pytest.mark.release)
