"""The seeds of CI, and how many of their findings are excused. ``excused.yaml`` has the counts, and they must not grow.

An excuse lets a finding pass wherever its cause is near. A change could therefore break a promise more often after the
same faults, and fail no seed.
"""

from collections import Counter
from functools import cache
from pathlib import Path

import yaml

SEEDS_IN_CI = {
    "both": 12,
    "log": 15,
    "single": 30,
    "single-renamed": 5,
    "both-renamed": 2,
    "no-claims": 4,
    "local-stores": 3,
}
"""The number of seeds of each set-up. About 100 CPU seconds in all."""
FLOW_SEEDS_IN_CI = {"both": 6, "log": 6, "single": 6}
"""The same with pools and parents. About 25 CPU seconds in all."""

FILE = Path(__file__).with_name("excused.yaml")
HEADER = """\
# The excused findings of CI's seeds, by seed and excuse. `make snapshot-excused` writes this file.
# A seed's test fails if one of its counts grows.
"""


def name_seed(setup, seed, *, flow):
    return f"{'flow ' * flow}{setup} {seed}"


def list_seeds_in_ci():
    """Return (set-up, seed, whether it has pools and parents) for each seed of CI."""
    groups = ((SEEDS_IN_CI, False), (FLOW_SEEDS_IN_CI, True))
    return [(setup, seed, flow) for counts, flow in groups for setup, count in counts.items() for seed in range(count)]


def count_excuses(findings):
    return Counter(each.excuse for each in findings if each.excuse)


@cache
def read_counts():
    return yaml.safe_load(FILE.read_text())


def format_counts(counts):
    """Return the text of the file. ``counts`` maps the name of each seed to its counts by excuse."""
    return HEADER + "".join(
        f"{name}:{'' if found else ' {}'}\n" + "".join(f"  {excuse}: {found[excuse]}\n" for excuse in sorted(found))
        for name, found in counts.items()
    )


def check_findings(setup, seed, findings, *, flow):
    """Fail if a finding has no excuse, or if a seed of CI has more excused ones than the file says."""
    command = f"python -m tests.fates {'--flow ' * flow}--setup {setup} --seed {seed} --verbose"
    unexcused = [str(each) for each in findings if not each.excuse]
    assert not unexcused, "\n".join([*unexcused[:10], command])
    if (known := read_counts().get(name_seed(setup, seed, flow=flow))) is not None:
        counts = count_excuses(findings)
        grown = [f"{excuse} grew from {known.get(excuse, 0)} to {counts[excuse]}" for excuse in counts - Counter(known)]
        advice = "If the change only moves a fault to another moment, run `make snapshot-excused`."
        assert not grown, "\n".join([*grown, f"{command} --excused", advice])
