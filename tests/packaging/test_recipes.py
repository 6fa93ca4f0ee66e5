"""Follows each recipe in the folder of ``init``: a good night, a failed night and its repair.

No job falls due during a test, so a night is started with ``rerun --force``. The last test validates the same files
for "A production cluster", where ``tests/scenarios/audit/test_mornings.py`` runs them.
"""

import json
import os
import re
import secrets
import shutil
import sys
import tarfile
from datetime import UTC, datetime, timedelta
from email import message_from_bytes, policy
from functools import partial

import pytest
from aiosmtpd.controller import Controller

from tests.integration.daemon import wait_until
from tests.live.backends import create_postgres
from tests.live.fleet import get
from tests.packaging.pages import REPO, read_blocks

pytestmark = pytest.mark.integration

RECIPES = ("nightly-backup", "billing-chain", "daily-export", "frequent-sync", "morning-audit")
PROGRAM = """\
#!/bin/sh
name=${0##*/}
echo "a warning" >&2
[ ! -e ~/broken-$name ] || { echo "$name is broken" >&2; exit 1; }
echo $name "$@" >> ~/work
"""
PROGRAMS = ("billing/make-invoices", "billing/charge-cards", "billing/send-receipts", "shop/sync-orders", "export")


def find_last_night():
    """Return a time of day that is far from now."""
    return datetime.now(UTC).replace(minute=0, second=0) - timedelta(hours=12)


def prepare_machine(root):
    """Create the programs and directories that the recipes name, below ``root``."""
    for program in PROGRAMS:
        path = root / "opt" / program
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(PROGRAM)
        path.chmod(0o755)
    for folder in ("srv/data", "mnt/backup", "mnt/exports"):
        (root / folder).mkdir(parents=True)
    (root / "srv/data/orders").touch()


def save_recipe(name, folder, root, night):
    """Save a page's file in ``folder``, with the hour of ``night``, short delays, and its paths below ``root``."""
    page = (REPO / f"docs/recipes/{name}.md").read_text(encoding="utf-8")
    file, text = re.search(r"Save this as `~/jobs/(.*?)`.*?```yaml\n(.*?)```", page, re.DOTALL).groups()
    text = re.sub(r'schedule: ".*?"', f'schedule: "0 {night.hour} * * *"', text)
    text = re.sub(r"initialDelay: \w+", "initialDelay: 0.1", text)
    (folder / file).write_text(re.sub(r"/(opt|mnt|srv)/", rf"{root}/\1/", text))


class Mailbox:
    """An SMTP handler that keeps the subject of each mail."""

    def __init__(self, port):
        self.port, self.subjects = port, []

    async def handle_DATA(self, server, session, envelope):
        self.subjects.append(str(message_from_bytes(envelope.content, policy=policy.default)["Subject"]))
        return "250 OK"


class Recipe:
    """A reader who has the folder of ``init``, with her mail address in it, and has saved the file of one recipe."""

    def __init__(self, shell, mailbox, port, home, name):
        self._shell, self._mailbox, self._port, self._folder = shell, mailbox, port, home / "jobs"
        self._blocks = read_blocks(f"docs/recipes/{name}.md")
        self.unused = {text for blocks in self._blocks.values() for text in blocks}
        last = find_last_night()
        self.last_night, self.night_before, self.third_night = (
            f"{last - timedelta(days=days):%FT%TZ}" for days in (0, 1, 2)
        )
        self.replacements = {"2026-11-27T03:00:00Z": self.night_before, "2026-11-26T03:00:00Z": self.third_night}
        shell.run(f"PATH='{os.path.dirname(sys.executable)}':$PATH", "cronstable init ~/jobs")
        self._edit_starter()
        prepare_machine(home)
        save_recipe(name, self._folder, home, last)

    def _edit_starter(self):
        """Fill in the address and the mail server. Change the port, which another test's ``init`` may choose too."""
        path = self._folder / "cronstable.yaml"
        text = re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{self._port}", path.read_text())
        text = text.replace('to: ""', "to: ops@example.org")
        server = rf"\1smtpHost: 127.0.0.1\n\1smtpPort: {self._mailbox.port}"
        text, count = re.subn(r"(?m)^( +)smtpHost: .*", server, text)
        assert count == 1
        path.write_text(text)

    def follow(self, heading, number=0):
        text = self._blocks[heading][number]
        self.unused.discard(text)
        for old, new in self.replacements.items():
            text = text.replace(old, new)
        return self._shell.run(text)

    def start_daemon(self):
        self._shell.run("cronstable -c ~/jobs > ~/daemon.log 2>&1 &")
        wait_until(lambda: self.list_outcomes("welcome") == ["success"], 60, "the daemon's first run")

    def fail_night(self, job, night):
        """Run a night that is going to fail, with all its retries."""
        self._shell.run(f"cronstable rerun {job} --scheduled-at {night} --force --wait -c ~/jobs && exit 1 || true")

    def list_outcomes(self, job):
        token = (self._folder / "cronstable.token").read_text().strip()
        if answer := get(self._port, f"/jobs/{job}/runs", token=token):
            return [run["outcome"] for run in json.loads(answer[1]).get("runs", ())]
        return []

    def expect_messages(self, *subjects):
        wait_until(lambda: len(self._mailbox.subjects) >= len(subjects), 60, "the messages")
        assert self._mailbox.subjects == [f"Cron job {subject}" for subject in subjects]


@pytest.fixture
def mailbox(free_ports):
    handler = Mailbox(*free_ports(1))
    server = Controller(handler, "127.0.0.1", handler.port, ready_timeout=60)
    server.start()
    yield handler
    server.stop()


@pytest.fixture
def open_recipe(shell, mailbox, free_ports, tmp_path):
    return partial(Recipe, shell, mailbox, *free_ports(1), tmp_path)


def test_the_backup_tolerates_warnings_and_keeps_no_partial_archive(open_recipe, tmp_path):
    data, archives = tmp_path / "srv/data", tmp_path / "mnt/backup"
    old = archives / "data-2001-01-01.tar.gz"
    recipe = open_recipe("nightly-backup")
    recipe.start_daemon()
    recipe.follow("Set it up")

    old.touch()
    os.utime(old, (0, 0))
    data.rename(tmp_path / "unmounted")
    recipe.fail_night("backup", recipe.last_night)
    recipe.expect_messages("'backup' has failed")
    assert recipe.list_outcomes("backup") == ["failure"] * 3 + ["success"]
    assert len(list(archives.iterdir())) == 2, "a failed night leaves nothing, and deletes nothing"

    (tmp_path / "unmounted").rename(data)
    assert "No such file or directory" in recipe.follow("Repair a failed night")
    recipe.expect_messages("'backup' has failed", "'backup' has recovered")
    assert not old.exists()
    with tarfile.open(max(archives.iterdir())) as archive:
        assert archive.getnames()[-1].endswith("srv/data/orders")
    assert not recipe.unused


def test_the_billing_chain_charges_each_night_once(open_recipe, shell, tmp_path):
    recipe = open_recipe("billing-chain")
    recipe.start_daemon()
    recipe.follow("Set it up")

    (tmp_path / "broken-make-invoices").touch()
    recipe.fail_night("invoice", recipe.night_before)
    recipe.expect_messages("'invoice' has failed")
    assert recipe.list_outcomes("invoice").count("failure") == 4
    findings = recipe.follow("Repair a failed night")
    assert f"cronstable rerun invoice --scheduled-at {recipe.night_before[:-1]}+00:00 -c " in findings
    assert "make-invoices is broken" in findings

    (tmp_path / "broken-make-invoices").unlink()
    recipe.follow("Repair a failed night", 1)
    recipe.expect_messages("'invoice' has failed", "'invoice' has recovered")
    assert "6 ok" in shell.run("cronstable audit --since 7d -c ~/jobs")
    assert (tmp_path / "work").read_text().splitlines() == [
        f"{program} {night[:10]}"
        for night in (recipe.last_night, recipe.night_before)
        for program in ("make-invoices", "charge-cards", "send-receipts")
    ]

    (tmp_path / "broken-charge-cards").touch()
    recipe.fail_night("invoice", recipe.third_night)
    recipe.follow("Repair a failed night", 2)
    wait_until(lambda: f"receipts {recipe.third_night[:10]}" in (tmp_path / "work").read_text(), 60, "the receipts")
    assert not recipe.unused


def test_the_sync_alerts_once_and_recovers_with_any_run(open_recipe, shell, tmp_path):
    recipe = open_recipe("frequent-sync")
    recipe.start_daemon()
    recipe.follow("Set it up")

    (tmp_path / "broken-sync-orders").touch()
    for count, night in enumerate((recipe.third_night, recipe.night_before, recipe.last_night), 1):
        recipe.expect_messages()
        # A rerun does not count towards afterFailures.
        shell.run(f"cronstable run sync --scheduled-at {night} --wait -c ~/jobs && exit 1 || true")
        wait_until(lambda count=count: len(recipe.list_outcomes("sync")) > 3 * count, 60, "the retries")
    assert recipe.list_outcomes("sync") == ["failure"] * 9 + ["success"]

    (tmp_path / "broken-sync-orders").unlink()
    assert "sync-orders is broken" in recipe.follow("Repair a failed night")
    recipe.expect_messages("'sync' has failed", "'sync' has recovered")
    assert shell.run("cronstable audit --to-repair -c ~/jobs") == "0 to repair\n"
    assert not recipe.unused


def test_the_export_loads_the_day_before_although_the_database_prints_notices(open_recipe, shell, free_ports, mailbox):
    recipe = open_recipe("daily-export")
    with create_postgres(free_ports) as server:
        server.start()
        shell.run(f"export PGHOST=127.0.0.1 PGPORT={server.port} PGUSER=postgres")

        def ask(database, statement):
            return shell.run(f'psql -XAtq {database} -c "{statement}"')

        for name in ("shop", "warehouse"):
            server.query(f"CREATE DATABASE {name}")
            ask(name, "CREATE TABLE orders (placed_at timestamptz)")
        ask("shop", "INSERT INTO orders VALUES ('2026-10-24 12:00Z'), ('2026-10-25 12:00Z')")
        ask("warehouse", "CREATE TABLE loaded_days (day date PRIMARY KEY, loaded_at timestamptz)")
        server.query("ALTER ROLE postgres SET client_min_messages = debug5")
        assert "[load-orders stderr] DEBUG" in recipe.follow("Try it")
        server.query("ALTER ROLE postgres RESET client_min_messages")
        assert ask("warehouse", "SELECT placed_at::date FROM orders") == "2026-10-25\n"
    assert not recipe.unused

    shell.run(*read_blocks("docs/recipes/using.md")["Get the alerts"])
    assert mailbox.subjects[0].startswith("[TEST] ")


def test_the_audit_reports_a_failed_night_until_it_is_repaired(open_recipe, shell, chat, tmp_path):
    recipe = open_recipe("morning-audit")
    recipe.replacements["https://chat.example.org"] = f"http://127.0.0.1:{chat.server_port}"
    export = {"name": "export", "command": "~/opt/export 2>&1", "schedule": f"0 {recipe.last_night[11:13]} * * *"}
    (tmp_path / "jobs/export.yaml").write_text(json.dumps({"jobs": [export]}))
    recipe.follow("Set it up", 0)
    recipe.follow("Set it up", 1)
    recipe.start_daemon()
    recipe.follow("Set it up", 2)

    (tmp_path / "broken-export").touch()
    recipe.fail_night("export", recipe.night_before)
    recipe.expect_messages("'export' has failed")
    shell.run("cronstable run morning-audit --wait -c ~/jobs")
    wait_until(lambda: chat.subjects == ["1 to repair"], 60, "the list")
    assert f"cronstable rerun export --scheduled-at {recipe.night_before[:-1]}+00:00 -c " in chat.texts[0]
    # A message cuts the middle out of a long line, and the length of tmp_path varies.
    last_command = chat.texts[0].splitlines()[-2].strip()
    pattern = ".+".join(map(re.escape, last_command.split(" [...] ")))
    folder = tmp_path / "jobs"
    assert re.fullmatch(pattern, f"cronstable rerun --to-repair -c {folder} --token-file {folder}/cronstable.token")

    (tmp_path / "broken-export").unlink()
    recipe.follow("Repair a failed night")
    assert recipe.list_outcomes("morning-audit") == ["success", "success"]
    assert shell.run("cronstable audit --to-repair -c ~/jobs") == "0 to repair\n"
    assert not recipe.unused


@pytest.mark.parametrize("source", ["init", "production"])
def test_all_files_are_valid_together(source, shell, tmp_path):
    folder = tmp_path / "jobs"
    shell.run(f"PATH='{os.path.dirname(sys.executable)}':$PATH")
    if source == "init":
        shell.run("cronstable init ~/jobs", "mkdir ~/jobs/secrets")
    else:
        shutil.copytree(REPO / "example/production/cronstable.d", folder)
        cluster = folder / "cluster.yaml"
        cluster.write_text(re.sub(r"tls: .*", "tls: {}", cluster.read_text()).replace("/var/log/", f"{tmp_path}/"))
        for name in ("database", "token", "viewer"):
            (folder / "secrets" / name).write_text(secrets.token_hex())
    (folder / "secrets/webhook").write_text("https://chat.example.org/hook\n")
    prepare_machine(tmp_path)
    for name in RECIPES:
        save_recipe(name, folder, tmp_path, find_last_night())
    output = shell.run("cronstable --validate-config -c ~/jobs")
    assert re.fullmatch(r".*: valid, \d+ jobs\n", output), "it has a finding"
