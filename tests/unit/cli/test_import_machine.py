"""``cronstable import crontab --all`` on the files of Debian, Red Hat and Alpine."""

import os
import re
import subprocess
from types import SimpleNamespace

import pytest
import yaml
from click.testing import CliRunner

from cronstable.cli.crontab_import import crons
from cronstable.cli.crontab_import.command import crontab_command
from cronstable.cli.crontab_import.crons import BUSYBOX, CRONIE, DEBIAN
from cronstable.cli.crontab_import.machine import Machine

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="cron reads only the files of root")
DEBIAN_FILES = {"etc/debian_version": "12", "usr/sbin/sendmail": ""}
RUN_PARTS = "25 6 * * * root test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }\n"


@pytest.fixture
def import_all(tmp_path, monkeypatch):
    """Write the files of a machine, on which only ``packaged`` belongs to a package, and import it."""
    query = tmp_path / "bin/rpm"
    query.parent.mkdir()
    query.write_text("#!/bin/sh\ncase $3 in */packaged) ;; *) exit 1; esac\n")
    query.chmod(0o755)
    monkeypatch.setenv("PATH", f"{query.parent}:{os.environ['PATH']}")
    monkeypatch.setattr("cronstable.cli.crontab_import.machine._PACKAGE_QUERIES", [("rpm", "--query", "--file")])

    def run(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
            (tmp_path / name).chmod(0o600)
        result = CliRunner().invoke(crontab_command, ["--all"], obj=Machine(str(tmp_path)), catch_exceptions=False)
        config = yaml.safe_load(result.stdout)
        defaults = {each["key"]: each["value"] for each in config.get("defaults", {}).get("environment", ())}
        jobs = {job["name"]: job for job in config["jobs"]}
        return SimpleNamespace(jobs=jobs, variables=defaults, out=result.stdout, err=result.stderr)

    return run


def run_commands(output, prefix):
    script = "\n".join(re.findall(f"(?m)^# {prefix}: (.*)", output))
    return subprocess.run(["sh", "-ec", script], capture_output=True, check=False).returncode


@as_root
def test_debian(import_all):
    found = import_all(
        {
            **DEBIAN_FILES,
            "etc/environment": "PATH=/opt\nA=1\n",
            "etc/crontab": RUN_PARTS + "@daily daemon /srv/own\n",
            "etc/cron.d/packaged": "@daily root /srv/packaged\n",
            "etc/cron.d/old.dpkg-old": "@daily root /srv/old\n",
            "etc/cron.d/stranger": "@daily root /srv/beside\n@daily who-left /srv/gone\n",
            "var/spool/cron/crontabs/nobody": "CRON_TZ=Asia/Tokyo\nRANDOM_DELAY=30\n0 3 * * * /srv/mine\n",
            "var/spool/cron/crontabs/who-left": "@daily /srv/orphan\n",
            "etc/cronstable.d/a.yaml": "jobs: [{name: own, command: a, schedule: '@daily'}]",
        }
    )
    assert {name: job["user"] for name, job in found.jobs.items()} == {"mine": "nobody", "own": "daemon"}
    assert found.variables == {"PATH": "/usr/bin:/bin", "SHELL": "/bin/sh", "A": "1"}
    mine = found.jobs["mine"]
    assert (mine["schedule"], mine.get("timezone"), mine["workingDirectory"]) == ("0 3 * * *", None, "/")
    for name in ("packaged: ", "old.dpkg-old: ", "stranger:2: ", "who-left: ", "CRON_TZ", "run-parts", "User=root"):
        assert name in found.err
    assert "already has a job own;" in found.err
    assert "smtpHost" not in found.out
    assert "mailto: &mailto\n        to: root\n" in found.out


@as_root
def test_ubuntu_keeps_the_path_of_pam(import_all):
    unit = {"lib/systemd/system/cron.service": "[Service]\nExecStart=/usr/sbin/cron -f -P $EXTRA_OPTS\n"}
    files = {**DEBIAN_FILES, **unit, "etc/environment": 'PATH="/snap/bin:/bin"\n', "etc/crontab": "@daily root /a\n"}
    assert import_all(files).variables["PATH"] == "/snap/bin:/bin"


@as_root
def test_red_hat(import_all):
    found = import_all(
        {
            "etc/cron.d/shop.cron": "CRON_TZ=Asia/Tokyo\n@daily who-left /srv/gone\n@daily root /srv/shop\n",
            "etc/cron.d/shop.rpmsave": "@daily root /srv/old\n",
            "var/spool/cron/daemon": "61 * * * * /srv/bad\n@daily -n /srv/mine",
        }
    )
    assert {name: job["user"] for name, job in found.jobs.items()} == {"mine": "daemon", "shop": "root"}
    assert found.jobs["shop"]["timezone"] == "Asia/Tokyo"
    assert found.jobs["mine"]["onSuccess"] == {"report": {"mailto": {"to": ""}}}
    assert "smtpHost: localhost" in found.out
    assert "has no /usr/sbin/sendmail" in found.err


@as_root
def test_alpine(import_all, tmp_path):
    (tmp_path / "var/spool/cron").mkdir(parents=True)
    (tmp_path / "var/spool/cron/crontabs").symlink_to("../../../etc/crontabs")
    command = r"/srv/dump $(date +%F) 5\%"
    found = import_all(
        {
            "etc/alpine-release": "3.21",
            "etc/environment": "A=1\n",
            "etc/cron.d/unread": "@daily root /srv/unread\n",
            "etc/crontabs/root": f"B=2\n*/15\t*\t*\t*\t*\trun-parts /etc/periodic/15min\n0 2 * * * {command}\n",
        }
    )
    assert [job["command"] for job in found.jobs.values()] == [command]
    assert set(found.variables) == {"PATH", "SHELL"}


@as_root
def test_only_the_imported_lines_leave_cron_and_all_come_back(import_all, tmp_path):
    system = RUN_PARTS + '# cronstable: name=a\n@daily root /srv/a\n@daily root date +"%F"\n@daily root /srv/b\n'
    files = {"etc/crontab": system, "srv/it's linked": "# cronstable: name=a\n@daily root /srv/c\n"}
    (tmp_path / "etc/cron.d").mkdir(parents=True)
    (tmp_path / "etc/cron.d/link").symlink_to("../../srv/it's linked")
    first = import_all(DEBIAN_FILES | files)
    assert list(first.jobs) == ["a", "b", "a-2"]

    assert [run_commands(first.out, "leave") for _ in range(2)] == [0, 0]
    active = [line for line in (tmp_path / "etc/crontab").read_text().splitlines(True) if line[0] != "#"]
    assert active == [RUN_PARTS, '@daily root date +"%F"\n']
    again = import_all({})
    assert (again.jobs, "an earlier import" in again.err) == ({}, True)
    assert (tmp_path / "etc/cron.d/link").is_symlink()

    assert run_commands(first.out, "return") == 0
    assert {name: (tmp_path / name).read_text() for name in files} == files

    (tmp_path / "etc/cron.d/link").write_text("@daily root /srv/new\n@daily root /srv/newer\n")
    assert run_commands(first.out, "leave") != 0
    assert (tmp_path / "etc/crontab").read_text() == system


@as_root
@pytest.mark.parametrize(
    ("unit", "drop_in", "is_refused"),
    [
        ("User=cronstable", "", True),
        ("User=cronstable", "User=root", False),
        ("User=a", "User=", False),
        ("", "", False),
    ],
)
def test_the_user_of_the_installed_service_counts(import_all, unit, drop_in, is_refused):
    folder = "etc/systemd/system/cronstable.service"
    found = import_all({folder: unit, f"{folder}.d/override.conf": drop_in, "etc/crontab": "@daily daemon /a\n"})
    assert ("cannot run a job as daemon" in found.err) is is_refused


@pytest.mark.parametrize(
    ("cron", "mode", "uid", "owner_id", "is_refused"),
    [
        (DEBIAN, 0o600, 7, 7, False),
        (DEBIAN, 0o600, 0, 7, False),
        (DEBIAN, 0o600, 8, 7, True),
        (DEBIAN, 0o644, 7, 7, True),
        (DEBIAN, 0o755, 0, None, False),
        (DEBIAN, 0o664, 0, None, True),
        (DEBIAN, 0o644, 7, None, True),
        (CRONIE, 0o644, 7, 7, False),
        (CRONIE, 0o755, 0, None, True),
        (BUSYBOX, 0o666, 0, 7, False),
        (BUSYBOX, 0o600, 7, 7, True),
    ],
)
def test_owners_and_modes(cron, mode, uid, owner_id, is_refused):
    reason = crons.explain_refused_file(cron, SimpleNamespace(st_mode=mode, st_uid=uid), owner_id)
    assert (reason is not None) is is_refused


@pytest.mark.parametrize(
    ("last_line", "is_refused"),
    [
        *((line, False) for line in ("", "# no line break", ' A = ""\n', "*/5 1-3/2,7 * jan Mon-Fri a\n")),
        *((line, True) for line in ("@daily a", "A=\n", "export A=b\n", "0 0 L * * a\n", "5/10 * * * * a\n")),
        *((line, True) for line in ("-0 0 * * * a\n", "@every 1h a\n", "H * * * * a\n")),
    ],
)
def test_the_lines_for_which_debian_skips_a_file(last_line, is_refused):
    assert crons.find_refused_line(DEBIAN, f"@daily a\n{last_line}") == (2 if is_refused else None)
    assert crons.find_refused_line(CRONIE, f"@daily a\n{last_line}") is None


def test_variables_are_read_as_pam_reads_them():
    text = '# A=0\nB="a b"\nexport C=c#d\n  D=$B x\nE=\'x y\'\nF="a#b"\nno variable\n'
    assert crons.parse_pam_variables(text) == {"B": "a b", "C": "c", "D": "$B x", "E": "x y", "F": "a"}
