"""Imports the crontabs of an invented Debian server with ``import crontab --all``. Never record over data/from-cron.*.

Commit b729764d wrote those files. Export it as record.py says, and then run as root, on Debian:

    PYTHONPATH=/tmp/release .venv/bin/python tests/compatibility/release_2_9/from_cron.py NEW_DIRECTORY

from-cron.yaml is the printed file, with ``/ROOT`` for the folder that held the server's files. from-cron.json has those
files, the crontabs after the ``leave`` commands, and the jobs as the release has loaded them.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from click.testing import CliRunner

from cronstable.config import load
from cronstable.plugin.manager import load_plugins

ROOT = "/ROOT"
OPTIONS = (
    *("user", "group", "shell", "working_directory", "environment", "enabled", "utc", "timezone"),
    *("capture_stdout", "capture_stderr", "concurrency_policy", "at_each_start"),
)
FAILS_WHEN = ("produces_stdout", "produces_stderr", "nonzero_return")
FILES = {
    "etc/debian_version": "12\n",
    "etc/environment": "SITE=zurich\n",
    "etc/default/locale": "LANG=C.UTF-8\n",
    "usr/sbin/sendmail": "",
}
CRONTABS = {
    "etc/crontab": """\
SHELL=/bin/sh
PATH=/usr/local/sbin:/usr/local/bin:/sbin:/bin:/usr/sbin:/usr/bin
25 6 * * * root test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }
40 4 * * 0 root /usr/local/sbin/rotate-keys
""",
    "etc/cron.d/shop": """\
MAILTO=shop@example.com
MAILFROM=cron@example.com
# cronstable: name=invoices
30 1 1 * * daemon /srv/shop/bill --month "$(date +\\%m)"
*/5 * * * * daemon flock -n /run/lock/sync /srv/shop/sync
15 * * * * daemon test -x /srv/shop/feed && /srv/shop/feed
0 5 * * * root /srv/shop/dump > /srv/dump-$(date +%F)
""",
    "var/spool/cron/crontabs/root": """\
# The nightly backup
0 2 * * * tar -czf /srv/backup/etc.tgz /etc
@reboot /srv/bin/tunnel &
""",
    "var/spool/cron/crontabs/nobody": """\
PATH=/srv/guest/bin:/usr/bin:/bin
SHELL=/bin/bash
GREETING="Grüße aus Zürich"
0 9 * * mon-fri remind team%Stand-up at ten%Bring coffee
MAILTO=""
@hourly fetch-news "$HOME/news" >/dev/null 2>&1
""",
}


def write_files(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(text.encode())
        (root / name).chmod(0o600)


def read_files(root, names):
    return {name: (root / name).read_bytes().decode() for name in names}


def run_commands(file, prefix):
    """Run the commands after ``# leave:`` or ``# return:`` as the manual of 2.9 does. Return the exit code."""
    script = subprocess.check_output(["sed", "-n", f"s/^# {prefix}: //p", file])
    shell = ["sh", "-e"] if prefix == "leave" else ["sh"]
    return subprocess.run(shell, input=script, check=False).returncode


def describe(job):
    options = {name: getattr(job.options, name) for name in OPTIONS}
    hooks = {name: job.options.raw[name] for name in ("onSuccess", "onFailure", "alert")}
    fails_when = {name: getattr(job.options.fails_when, name) for name in FAILS_WHEN}
    settings = {"command": job.command, "schedule": job.schedule.text, **options, **fails_when, **hooks}
    return json.loads(json.dumps(settings, default=dict))


def load_jobs(file):
    """Return the settings of each job by its name."""
    result = load(str(file), plugins=load_plugins({}), environ={}, hostname="node-a", now=0)
    assert result.config is not None, result.findings
    return {job.name: describe(job) for job in result.config.jobs}


def record(root, directory):
    # The tests import this file too, and a later release may move these names.
    from cronstable.cli.crontab_import.command import crontab_command
    from cronstable.cli.crontab_import.machine import Machine

    write_files(root, FILES | CRONTABS)
    printed = CliRunner().invoke(crontab_command, ["--all"], obj=Machine(str(root)), catch_exceptions=False).stdout
    (file := root / "from-cron.yaml").write_bytes(printed.encode())
    assert run_commands(file, "leave") == 0
    recording = {"files": FILES, "crontabs": CRONTABS, "left": read_files(root, CRONTABS), "jobs": load_jobs(file)}
    (directory / "from-cron.yaml").write_bytes(printed.replace(str(root), ROOT).encode())
    (directory / "from-cron.json").write_text(f"{json.dumps(recording, indent=1)}\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(Path(scratch).resolve(), Path(sys.argv[1]))
