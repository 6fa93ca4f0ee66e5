"""Release 2.3 reads a dismissal and an incident that waits for a repair."""

import json
import os
import subprocess
import sys

import pytest
from msgspec import to_builtins

from cronstable.api import Series, Standing
from cronstable.engine.reporting.rules.alerts import Incident
from cronstable.engine.state.rules.records import encode_run
from cronstable_builtin.audit.rules.dismissals import make_row

READER = """
import json, sys
import cronstable
from cronstable.engine.reporting.rules.alerts import Incident
from cronstable.engine.state.rules.records import decode_run
from cronstable.model.decoding import decode_as
row, incident = json.load(sys.stdin)
run = decode_run("a", row)
kind = decode_as(Incident, incident).kind
print(cronstable.__file__, run.outcome, run.missed, run.occurrences, run.skip_detail, kind)
"""


@pytest.mark.slow
def test_release_2_3_reads_them(export_release):
    tree = export_release("2.3.0")
    row = encode_run(make_row(Series("a", Standing.NOT_DONE, "failure", 60, 180, 3), "ops", "gone", 200.0), "n")
    incident = Incident("a", {}, 1.0, 2.0, kind="recovered", waits_for_repair=True)
    done = subprocess.run(
        [sys.executable, "-c", READER],
        input=json.dumps([row, to_builtins(incident)]),
        cwd=tree,
        env=os.environ | {"PYTHONPATH": str(tree)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == f"{tree}/cronstable/__init__.py skipped False 3 gone recovered\n"
