"""Follows each recipe on one node of "A production cluster": a good night, a failed night and its repair.

A directory stands in for PostgreSQL. No job falls due during a test, so a night is started with ``rerun --force``.
"""

import os
import re
import tarfile
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from tests.integration.daemon import wait_until
from tests.packaging.machines import Reader
from tests.packaging.pages import REPO

pytestmark = pytest.mark.integration

STORE = """\
cluster: {backend: filesystem, nodeName: node-a, filesystem: {path: "${HOME}/shared", topology: single-node}}
state: {path: "${HOME}/shared", topology: shared}
"""
PROGRAM = """\
#!/bin/sh
name=${0##*/}
echo "a warning" >&2
[ ! -e ~/broken-$name ] || { echo "$name is broken" >&2; exit 1; }
echo $name "$@" >> ~/work
"""
PROGRAMS = ("billing/make-invoices", "billing/charge-cards", "billing/send-receipts", "shop/sync-orders", "export")


class Recipe:
    """A running node, and a reader who has the page of one recipe."""

    def __init__(self, shell, chat, ports, home, name):
        self._shell, self._chat, self._home = shell, chat, home
        self._page = f"docs/recipes/{name}.md"
        last = datetime.now(UTC).replace(minute=0, second=0) - timedelta(hours=12)
        self._schedule = f'schedule: "0 {last.hour} * * *"'
        self.last_night, self.night_before, self.third_night = (
            f"{last - timedelta(days=days):%FT%TZ}" for days in (0, 1, 2)
        )
        replacements = {
            "https://chat.example.org": f"http://127.0.0.1:{chat.server_port}",
            "*:8080": "127.0.0.1:${PORT}",
            "-g cronstable": f"-g {os.getgid()}",
            'schedule: "30 2 * * *"': self._schedule,
            'echo "exporting $CRONSTABLE_SCHEDULED_AT"': f"{home}/node-a/opt/export 2>&1",
        }
        dates = dict.fromkeys(("2026-11-27T03:00:00Z", "2026-11-27T02:30:00Z"), self.night_before)
        dates["2026-11-26T03:00:00Z"] = self.third_night
        pages = ["docs/install/production.md", "docs/install/by-hand.md"]
        production = self._production = Reader(shell, home, ports, replacements, pages)
        self.reader = Reader(shell, home, ports, replacements | dates, [self._page])
        # The page does not install the plugin for a directory.
        production.install("node-a", may_use_pip=False)
        for program in PROGRAMS:
            path = home / "node-a/opt" / program
            path.parent.mkdir(exist_ok=True)
            path.write_text(PROGRAM)
            path.chmod(0o755)
        production.write_site()
        cluster = home / "site/cronstable.d/cluster.yaml"
        cluster.write_text(re.sub(r"cluster:.*?(?=^logs:)", STORE, cluster.read_text(), flags=re.DOTALL | re.MULTILINE))
        production.copy_files("node-a", validates=False)
        production.follow("Start")
        production.wait_until_rerun_is_accepted("node-a", "export")

    def set_up(self):
        """Install the page's file, with another time of day and short delays. Return the output of the trial run."""
        page = (REPO / self._page).read_text(encoding="utf-8")
        name, text = re.search(r"Save this as `~/(.*?)`.*?```yaml\n(.*?)```", page, re.DOTALL).groups()
        text = re.sub(r'schedule: ".*?"', self._schedule, re.sub(r"initialDelay: \w+", "initialDelay: 0.1", text))
        text = text.replace("localhost:8080", "127.0.0.1:${PORT}")
        (self._home / name).write_text(re.sub(r"/(opt|etc|mnt|srv)/", rf"{self._home}/node-a/\1/", text))
        assert re.fullmatch(r".*: valid, \d jobs\n", self._production.copy_files("node-a")), "it has a finding"
        self._production.follow("Apply an edit")
        job = re.search(r"- name: (\S+)", text)[1]
        wait_until(lambda: job in str(self.reader.get("node-a", "/jobs")), 60, "the reload")
        return self.reader.follow("Set it up")

    def fail_night(self, job, night):
        """Run a night that is going to fail, with all its retries."""
        self._shell.run(f"cronstable rerun {job} --scheduled-at {night} --force --wait && exit 1 || true")

    def list_outcomes(self, job):
        return [run["outcome"] for run in self.reader.get("node-a", f"/jobs/{job}/runs")["runs"]]

    def expect_messages(self, *subjects):
        wait_until(lambda: len(self._chat.subjects) >= len(subjects), 60, "the messages")
        assert self._chat.subjects == [f"Cron job {subject}" for subject in subjects]


@pytest.fixture
def open_recipe(shell, chat, free_ports, tmp_path):
    return partial(Recipe, shell, chat, free_ports(4), tmp_path)


def test_the_backup_tolerates_warnings_and_keeps_no_partial_archive(open_recipe, tmp_path):
    data, archives = tmp_path / "node-a/srv/data", tmp_path / "node-a/mnt/backup"
    for folder in data, archives:
        folder.mkdir(parents=True)
    (data / "orders").touch()
    old = archives / "data-2001-01-01.tar.gz"
    recipe = open_recipe("nightly-backup")
    recipe.set_up()

    old.touch()
    os.utime(old, (0, 0))
    data.rename(tmp_path / "unmounted")
    recipe.fail_night("backup", recipe.last_night)
    recipe.expect_messages("'backup' has failed")
    assert recipe.list_outcomes("backup") == ["failure"] * 3 + ["success"]
    assert len(list(archives.iterdir())) == 2, "a failed night leaves nothing, and deletes nothing"

    (tmp_path / "unmounted").rename(data)
    assert "No such file or directory" in recipe.reader.follow("Repair a failed night")
    recipe.expect_messages("'backup' has failed", "'backup' has recovered")
    assert not old.exists()
    with tarfile.open(max(archives.iterdir())) as archive:
        assert archive.getnames()[-1].endswith("srv/data/orders")
    assert not recipe.reader.unused


def test_the_billing_chain_charges_each_night_once(open_recipe, shell, tmp_path):
    recipe = open_recipe("billing-chain")
    recipe.set_up()

    (tmp_path / "broken-make-invoices").touch()
    recipe.fail_night("invoice", recipe.night_before)
    recipe.expect_messages("'invoice' has failed")
    assert recipe.list_outcomes("invoice").count("failure") == 4
    findings = recipe.reader.follow("Repair a failed night")
    assert f"cronstable rerun invoice --scheduled-at {recipe.night_before[:-1]}+00:00\n" in findings
    assert "make-invoices is broken" in findings

    (tmp_path / "broken-make-invoices").unlink()
    recipe.reader.follow("Repair a failed night", 1)
    recipe.expect_messages("'invoice' has failed", "'invoice' has recovered")
    assert "6 ok" in shell.run("cronstable audit --since 7d")
    assert (tmp_path / "work").read_text().splitlines() == [
        f"{program} {night[:10]}"
        for night in (recipe.last_night, recipe.night_before)
        for program in ("make-invoices", "charge-cards", "send-receipts")
    ]

    (tmp_path / "broken-charge-cards").touch()
    recipe.fail_night("invoice", recipe.third_night)
    recipe.reader.follow("Repair a failed night", 2)
    wait_until(lambda: f"receipts {recipe.third_night[:10]}" in (tmp_path / "work").read_text(), 60, "the receipts")
    assert not recipe.reader.unused


def test_the_sync_alerts_once_and_recovers_with_any_run(open_recipe, shell, tmp_path):
    recipe = open_recipe("frequent-sync")
    recipe.set_up()

    (tmp_path / "broken-sync-orders").touch()
    for count, night in enumerate((recipe.third_night, recipe.night_before, recipe.last_night), 1):
        recipe.expect_messages()
        # A rerun does not count towards afterFailures.
        shell.run(f"cronstable run sync --scheduled-at {night} --wait && exit 1 || true")
        wait_until(lambda count=count: len(recipe.list_outcomes("sync")) > 3 * count, 60, "the retries")
    assert recipe.list_outcomes("sync") == ["failure"] * 9 + ["success"]

    (tmp_path / "broken-sync-orders").unlink()
    assert "sync-orders is broken" in recipe.reader.follow("Repair a failed night")
    recipe.expect_messages("'sync' has failed", "'sync' has recovered")
    assert shell.run("cronstable audit --to-repair") == "0 to repair\n"
    assert not recipe.reader.unused


def test_the_audit_reports_a_failed_night_until_it_is_repaired(open_recipe, shell, chat, tmp_path):
    recipe = open_recipe("morning-audit")
    recipe.set_up()

    (tmp_path / "broken-export").touch()
    recipe.fail_night("export", recipe.night_before)
    recipe.expect_messages("'export' has failed")
    shell.run("cronstable run morning-audit --wait")
    wait_until(lambda: chat.subjects[1:] == ["1 to repair"], 60, "the list")
    assert chat.texts[1].endswith("\n    cronstable rerun --to-repair\n```")
    assert f"cronstable rerun export --scheduled-at {recipe.night_before[:-1]}+00:00\n" in chat.texts[1]

    (tmp_path / "broken-export").unlink()
    recipe.reader.follow("Repair a failed night")
    assert recipe.list_outcomes("morning-audit") == ["success", "success"]
    assert shell.run("cronstable audit --to-repair") == "0 to repair\n"
    assert not recipe.reader.unused
