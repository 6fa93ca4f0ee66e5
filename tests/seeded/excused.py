"""The tested seeds, and how many of their findings are excused. ``excused.yaml`` has the counts, which must not grow.

An excuse lets a finding pass wherever its cause is near. A change could therefore break a promise more often after the
same faults, and fail no seed.
"""

import os
from collections import Counter
from functools import cache
from pathlib import Path

import yaml

COUNTED_SEEDS = range(75)
SEEDS_IN_CI = (*range(25), 29)
"""One seed of each mix, and the first on the set-up "gossip-shared". ``make test-release`` runs the other seeds."""
WINDOWS_IN_CI = (5, 6)
"""The seeds that CI also runs with a maintenance window."""
FILE = Path(__file__).with_name("excused.yaml")
HEADER = """\
# The excused findings of the first 75 seeds, by seed and excuse. `make snapshot-excused` writes this file.
# A seed's test fails if one of its counts grows. A seed that is not listed has none.
"""


def parse_seeds(text):
    """Return the seeds of "17" or "0-200"."""
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def choose_seeds(default):
    """Return the seeds of ``CRONSTABLE_SEEDS``, or else ``default``."""
    return parse_seeds(text) if (text := os.environ.get("CRONSTABLE_SEEDS")) else default


def count_excuses(findings):
    return Counter(each.excuse for each in findings if each.excuse)


@cache
def read_counts():
    return yaml.safe_load(FILE.read_text())


def write_counts(counts):
    """``counts`` maps each seed to its counts by excuse."""
    FILE.write_text(HEADER + yaml.safe_dump({seed: dict(found) for seed, found in counts.items() if found}))


def check_findings(seed, findings):
    """Fail if a finding has no excuse, or if a counted seed has more excused ones than the file says."""
    command = f"python -m tests.seeded --seeds {seed} --verbose"
    unexcused = [str(each) for each in findings if not each.excuse]
    assert not unexcused, "\n".join([*unexcused[:10], command])
    if seed in COUNTED_SEEDS:
        known, counts = Counter(read_counts().get(seed)), count_excuses(findings)
        grown = [f"{excuse} grew from {known[excuse]} to {counts[excuse]}" for excuse in counts - known]
        advice = "If the change only moves a fault to another moment, run `make snapshot-excused`."
        assert not grown, "\n".join([*grown, f"{command} --excused", advice])
