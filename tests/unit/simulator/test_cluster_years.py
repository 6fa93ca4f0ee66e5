"""No invariant breaks on any lease backend in a long simulation with several faults a day.

``CRONSTABLE_SIM_YEARS`` sets the number of years. ``make years`` runs ten.
"""

import json
import os

import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.simulate import simulate_command
from tests.case_files import CASES

YEAR = CASES / "simulator" / "year.yaml"
FAULT_OPTIONS = ("--faults", "all", "--fault-every", "9000", "--fault-spell", "3", "--failing", "0.05")


@pytest.mark.slow
def test_no_invariant_breaks_in_the_life_of_a_cluster() -> None:
    years = os.environ.get("CRONSTABLE_SIM_YEARS", "0.04")
    options = ["-c", str(YEAR), "--years", years, "--backend", "each", *FAULT_OPTIONS, "--json", "--seed", "ci"]
    done = CliRunner().invoke(simulate_command, options, standalone_mode=False)
    facts = json.loads(done.stdout)
    assert done.return_value == 0, facts
    days = 365 * float(years)
    assert (facts["violations"], facts["duplicates"]) == (0, 0)
    # Make sure that the faults really exercised the cluster.
    assert facts["faults"] > 7 * days
    assert facts["terms"] > days / 2
    assert facts["starts"] > 80 * days
