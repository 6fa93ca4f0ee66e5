"""Each change to a moved crontab is found, and its remedy ends the warning."""

import re

import pytest

from cronstable.config import format_findings
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.features.cron_lines import advisories
from cronstable_daemon.system_cron.changes import find_changes
from cronstable_daemon.system_cron.marks import MARK
from tests.unit.cli.crontab_import.machines import DEBIAN, SPOOL, as_root

pytestmark = as_root
ROOT, JOBS = f"{SPOOL}/root", "etc/cronstable.d/web1.root.yaml"
PAY, BILL = "0 3 * * * /bin/pay hunter2\n", "0 4 * * * /bin/bill\n"
STAYS = "#Ansible: b\n0 3 * * * /b\n"
TEXT = f"TOKEN=hunter2\n{PAY}B=1\n{BILL}{STAYS}"
NEW = "@hourly /new\n"


@pytest.fixture
def moved(server, monkeypatch):
    server.import_into(DEBIAN | {ROOT: TEXT})
    server.leave_cron()
    monkeypatch.setattr(advisories, "Machine", lambda: server.machine)
    return server


def edit(server, old, new, name=ROOT):
    assert old in server.read(name)
    server.write({name: server.read(name).replace(old, new)})


def remove_note(server):
    """Make the crontab what the switch of 2.10 has left."""
    server.write({ROOT: re.sub(r"# \[cronstable\].*\n", "", server.read(ROOT))})


def find(server):
    changes = find_changes(server.load().values(), server.machine, "web1")
    return {each.job.name.rpartition(".")[2]: each.kind for each in changes}


def validate(server):
    text = format_findings(load_once(str(server.folder)).findings)
    assert "hunter" not in text
    return f"/{ROOT}" in text


CHANGES = {
    "an argument": ("pay hunter2", "pay hunter3", {"pay": "edited"}),
    "a time": ("0 4 ", "0 5 ", {"bill": "edited"}),
    "no mark and an option": (MARK + BILL, "@daily /bin/bill -q\n", {"bill": "replaced"}),
    "another program": (MARK + BILL, "0 4 * * * /bin/invoice\n", {"bill": "replaced"}),
    "a value": ("=hunter2", "=hunter3", {"pay": "variable", "bill": "variable"}),
    "a later value": ("B=1", "B=2", {"bill": "variable"}),
    "a new variable": ("B=1", "B=1\nMAILTO=ann", {"bill": "variable"}),
    "a tidied line": (MARK + PAY, "", {"pay": "tidied"}),
    "a tidied line and a new one": (MARK + PAY, NEW, {"pay": "tidied"}),
    "a line that is back": (MARK + PAY, f"{PAY}{NEW}", {}),
    "a new line": (STAYS, STAYS + NEW, {}),
    "a new line with a moved program": (STAYS, f"{STAYS}0 4 * * * /bin/bill -q\n", {}),
    "a variable below": (STAYS, f"B=2\n{STAYS}", {}),
    "a line that has stayed": (STAYS, "", {}),
    "quotes and a comment": ("B=1", '# one\nB = "1"', {}),
}


@pytest.mark.parametrize("has_note", [True, False])
@pytest.mark.parametrize("case", CHANGES)
def test_a_change_is_found(moved, case, has_note):
    old, new, expected = CHANGES[case]
    if not has_note:
        remove_note(moved)
    edit(moved, old, new)
    assert find(moved) == expected
    is_lasting = bool(set(expected.values()) - {"tidied"}) or case == "a line that is back"
    assert validate(moved) == is_lasting


@pytest.mark.parametrize("has_note", [True, False])
def test_roots_edits_of_the_jobs_are_no_change(moved, has_note):
    if not has_note:
        remove_note(moved)
    edit(moved, "value: hunter2", "value: other", JOBS)
    edit(moved, "0 4 * * *", "0 6 * * *", JOBS)
    edit(moved, STAYS, NEW)
    assert find(moved) == {}


def test_a_removed_variable_is_found_beside_other_edits_until_the_switch_accepts_it(moved):
    edit(moved, "B=1\n", NEW)
    assert find(moved) == {"bill": "variable"}
    assert f"a variable of /{ROOT} has changed" in moved.leave_cron().err
    assert (find(moved), validate(moved)) == ({}, False)


def test_a_deleted_crontab_is_named_until_its_jobs_are_kept_on_purpose(moved):
    (moved.root / ROOT).unlink()
    assert (find(moved), validate(moved)) == ({"pay": "deleted", "bill": "deleted"}, True)
    assert find_changes(moved.load().values(), moved.machine, "web2") == []
    edit(moved, "crontabChecksum", "# crontabChecksum", JOBS)
    assert (find(moved), validate(moved)) == ({}, False)


def test_a_disabled_job_has_no_change_and_makes_none_of_another(moved):
    edit(moved, "name: web1.root.bill\n", "name: web1.root.bill\n    enabled: false\n", JOBS)
    edit(moved, "B=1", "B=2")
    edit(moved, MARK + PAY, "")
    assert find(moved) == {"pay": "tidied"}
