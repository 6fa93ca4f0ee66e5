"""The printed form of ``cronstable import crontab --all`` on the files of Debian, Red Hat and Alpine."""

from types import SimpleNamespace

import pytest

from cronstable_daemon.system_cron import crons
from cronstable_daemon.system_cron.crons import Cron
from tests.unit.cli.crontab_import.machines import DEBIAN, as_root

RUN_PARTS = "25 6 * * * root test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }\n"


@pytest.fixture
def import_all(server):
    return server.print_all


@as_root
def test_debian(import_all):
    found = import_all(
        {
            **DEBIAN,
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
    assert "to move at the switch: 2 lines; to stay with cron: 6 lines\n" in found.err
    assert "smtpHost" not in found.out
    assert "mailto: &mailto\n        to: root\n" in found.out


@as_root
def test_ubuntu_keeps_the_path_of_pam(import_all):
    unit = {"lib/systemd/system/cron.service": "[Service]\nExecStart=/usr/sbin/cron -f -P $EXTRA_OPTS\n"}
    files = {**DEBIAN, **unit, "etc/environment": 'PATH="/snap/bin:/bin"\n', "etc/crontab": "@daily root /a\n"}
    assert import_all(files).variables["PATH"] == "/snap/bin:/bin"


@as_root
def test_red_hat(import_all):
    found = import_all(
        {
            "etc/cron.d/shop.cron": "CRON_TZ=Asia/Tokyo\n@daily who-left /srv/gone\n@daily root /srv/shop\n",
            "etc/cron.d/shop.rpmsave": "@daily root /srv/old\n",
            "var/spool/cron/daemon": "61 * * * * /srv/bad\n@daily -n /srv/mine\n",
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
def test_the_last_line_names_the_way_to_switch(import_all):
    found = import_all({**DEBIAN, "etc/crontab": "@daily root /a\n"})
    for text in (found.out, found.err):
        assert "`cronstable import crontab --all --into /etc/cronstable.d`" in text.splitlines()[-1]
    assert "# leave:" not in found.out


@as_root
def test_equal_names_in_two_crontabs_are_told_apart(import_all):
    named = "# cronstable: name=a\n@daily root /srv/a\n"
    assert list(import_all({**DEBIAN, "etc/crontab": named, "etc/cron.d/shop": named}).jobs) == ["a", "a-2"]


@as_root
def test_lines_that_have_left_cron_are_not_printed(import_all, server):
    server.import_into({**DEBIAN, "etc/crontab": "@daily root /a\n"})
    assert server.leave_cron().code == 0
    again = import_all({})
    assert again.jobs == {}
    assert "an earlier import" in again.err


@as_root
def test_no_value_of_an_ordinary_user_is_a_default(import_all):
    own = "PATH=/home/ann/bin\nMAILTO=ann@x.org\n"
    files = {"var/spool/cron/crontabs/daemon": own + "@daily /a\n", "etc/cron.d/app": own + "@daily daemon /b\n"}
    found = import_all(DEBIAN | files)
    assert len(found.jobs) == 2
    assert "ann" not in found.out.partition("jobs:")[0]
    assert "inheritEnvironment: false" in found.out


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
        (Cron.DEBIAN, 0o600, 7, 7, False),
        (Cron.DEBIAN, 0o600, 0, 7, False),
        (Cron.DEBIAN, 0o600, 8, 7, True),
        (Cron.DEBIAN, 0o644, 7, 7, True),
        (Cron.DEBIAN, 0o755, 0, None, False),
        (Cron.DEBIAN, 0o664, 0, None, True),
        (Cron.DEBIAN, 0o644, 7, None, True),
        (Cron.CRONIE, 0o644, 7, 7, False),
        (Cron.CRONIE, 0o755, 0, None, True),
        (Cron.BUSYBOX, 0o666, 0, 7, False),
        (Cron.BUSYBOX, 0o600, 7, 7, True),
    ],
)
def test_owners_and_modes(cron, mode, uid, owner_id, is_refused):
    reason = crons.explain_refused_file(cron, SimpleNamespace(st_mode=mode, st_uid=uid, st_nlink=1), owner_id)
    assert (reason is not None) is is_refused


def test_variables_are_read_as_pam_reads_them():
    text = '# A=0\nB="a b"\nexport C=c#d\n  D=$B x\nE=\'x y\'\nF="a#b"\nno variable\n'
    assert crons.parse_pam_variables(text) == {"B": "a b", "C": "c", "D": "$B x", "E": "x y", "F": "a"}
