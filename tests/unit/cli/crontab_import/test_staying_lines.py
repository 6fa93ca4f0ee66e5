"""Which lines move, and which stay with cron. tests/packaging/test_like_cron.py compares with the real programs."""

import os

import pytest

from cronstable_daemon.system_cron import crons
from cronstable_daemon.system_cron.managed import find_managed
from tests.unit.cli.crontab_import.machines import ALPINE, CRONIE, DEBIAN, SPOOL, as_root

pytestmark = as_root
MACHINES = {
    "debian": (DEBIAN, f"{SPOOL}/daemon"),
    "cronie": (CRONIE, "var/spool/cron/daemon"),
    "busybox": (ALPINE, "etc/crontabs/daemon"),
}
FIRST = "0 1 * * * /first\n"


def import_text(server, cron, text, **more):
    """Import a crontab whose first line is harmless."""
    files, path = MACHINES[cron]
    return server.import_into({**files, **more, path: (FIRST + text).encode("utf-8", "surrogateescape")})


@pytest.mark.parametrize(
    ("cron", "text", "cause"),
    [
        ("debian", "0 22-2 * * * /a\n", "read the schedule"),
        ("debian", "0 0 * * sat-sun /a\n", "read the schedule"),
        ("debian", "0 0 * * 1,6-0 /a\n", "read the schedule"),
        ("debian", "@daily /a\r\n", "carriage return"),
        ("debian", "@daily /a\xa0b\n", "no-break space"),
        ("debian", "@daily /b\udcfcro\n", "not UTF-8"),
        ("debian", "@daily -n /a\n", "`-` before"),
        ("debian", "@daily /a \\\\%b\n", "around `%`"),
        ("debian", "@daily /a \\ \n", "backslash"),
        ("debian", '@daily /a "$(date +%F)"\n', "cannot work"),
        ("debian", "DIR=/b\udcfcro\n@daily /a\n", "variable in line 2"),
        ("debian", "A.B=1\n@daily /a\n", "variable in line 2"),
        ("debian", 'A="b "\n@daily /a\n', "variable in line 2"),
        ("debian", "SHELL=bash\n@daily /a\n", "SHELL"),
        ("debian", "HOME=/absent\n@daily /a\n", "home `/absent`"),
        ("debian", "HOME=/proc/1/fd\n@daily /a\n", "cannot enter"),
        ("debian", "MAILTO=bob@\n@daily /a\n", "MAILTO"),
        ("debian", "MAILFROM=bob@\n@daily /a\n", "MAILFROM"),
        ("debian", "CONTENT_TYPE=text/html\n@daily /a\n", "CONTENT_TYPE"),
        ("debian", "#Ansible: a\n@daily /a\n", "Ansible"),
        ("cronie", "@daily /a", "line break"),
        ("cronie", "0 0 L * * /a\n", "read the schedule"),
        ("cronie", "-0 0 * * * /a\n", "read the schedule"),
        ("cronie", "MAILTO=$USER@x.org\n@daily /a\n", "expands"),
        ("cronie", "CRON_TZ=Mars\n@daily /a\n", "unknown timezone"),
        ("busybox", "0 0 */2 * * /a\n", "counts these days"),
        ("busybox", "0 0 * * 7 /a\n", "counts these days"),
        ("busybox", "PATH=/opt\n@daily /a\n", "PATH in line 2"),
        ("busybox", 'SHELL="/bin/bash"\n@daily /a\n', "variable in line 2"),
    ],
)
def test_a_line_in_doubt_stays_alone(server, cron, text, cause):
    found = import_text(server, cron, text)
    assert list(found.jobs) == ["web1.daemon.first"]
    assert found.staying == [1 + len(text.rstrip("\n").split("\n"))]
    assert cause in found.err
    assert "skips" not in found.err
    assert found.err.endswith("to move at the switch: 1 line; to stay with cron: 1 line\n")


@pytest.mark.parametrize(
    ("cron", "text", "cause"),
    [
        ("debian", "@daily /a", "cron skips this file"),
        *(("debian", line, "may refuse") for line in ("A=\n", "export A=b\n", "\r\n", 'A="b" c\n', "0 0 L * * /a\n")),
        *(("debian", line, "may refuse") for line in ("5/10 * * * * /a\n", "@every 1h /a\n", f"@daily {'a' * 999}\n")),
        ("cronie", "@daily /a\0b\n", "NUL"),
        ("cronie", f"A={'a' * 30_000}\n", "30,000 characters"),
        ("busybox", "# a \\\n", "final backslash"),
        ("busybox", "@daily /a\n" * 255, "255 lines"),
        ("debian", "@daily /a\n" * 1000, "1,000 jobs"),
        ("debian", "A=1\n" * 201, "200 lines with variables"),
        ("debian", "#" * (1 << 20), "1 MiB"),
        ("debian", "".join(f"A{n}={'a' * 900}\n" for n in range(90)) + "@daily /a\n" * 99, "copies of variables"),
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_a_file_in_doubt_stays_alone(server, cron, text, cause):
    other = MACHINES[cron][1].replace("daemon", "root")
    found = import_text(server, cron, text, **{other: "@daily /backup\n"})
    assert list(found.jobs) == ["web1.root.backup"]
    [line] = [line for line in found.err.splitlines() if "the file stays with cron" in line]
    assert cause in line


@pytest.mark.parametrize(
    ("cron", "text", "command"),
    [
        ("debian", r"@daily find -exec a \\; \\\\ \n \\\%", r"find -exec a \; \\ \n \%"),
        ("debian", r"@daily a \\%%b", None),
        ("cronie", r"@daily find -exec a \\;", r"find -exec a \\;"),
        ("busybox", "0 0 * * * /a 5% 'b#c'", "/a 5% 'b"),
        ("busybox", "@daily /a 'b#c'", "/a 'b#c'"),
    ],
)
def test_a_command_is_what_its_cron_gives_to_the_shell(server, cron, text, command):
    commands = [job.command for job in import_text(server, cron, text + "\n").jobs.values()]
    assert commands[1:] == ([command] if command else [])


@pytest.mark.parametrize(
    ("cron", "line", "to"),
    [
        ("debian", "", "daemon"),
        ("busybox", "", ""),
        ("debian", "MAILTO=a@x.org,b,", "a@x.org,b"),
        *(("debian", f"MAILTO={to}", "") for to in ("/dev/null", "a@x.org; b", "a,\tb", "a, b", "-oi", "|a", '""')),
    ],
)
def test_mail_goes_where_cron_has_sent_it(server, cron, line, to):
    job = import_text(server, cron, f"{line}\n@daily /a\n").jobs["web1.daemon.a"]
    assert job.options.raw.get("onSuccess", {}).get("report", {}).get("mailto", {}).get("to", "") == to


def test_a_variable_that_is_set_again_frees_the_lines_below(server):
    found = import_text(server, "debian", "A=\udcfc\n@daily /a\nA=u\nLOGNAME=root\n@daily /b\n")
    assert found.staying == [3]
    assert dict(found.jobs["web1.daemon.b"].options.environment).keys() == {"PATH", "SHELL", "A"}


def test_equal_lines_stay_together(server):
    assert import_text(server, "debian", "@daily /a\n#Ansible: a\n@daily  /a\n").staying == [2, 4]


def test_busybox_never_overlaps_and_skips_a_name_with_a_dot(server, monkeypatch):
    monkeypatch.setattr("cronstable_daemon.system_cron.machine.find_account", lambda kind, name: 0)
    found = import_text(server, "busybox", "", **{"etc/crontabs/ann.lee": FIRST})
    assert [job.options.concurrency_policy for job in found.jobs.values()] == ["Forbid"]
    assert "ann.lee: cron skips this file, because its name has a dot" in found.err


@pytest.mark.parametrize(("version", "path"), [("1.5.7", "/usr/bin:/bin"), ("1.7.2", "/usr/bin:/bin:/usr/sbin:/sbin")])
def test_cronie_is_known_by_its_program_also_on_debian(server, version, path):
    program = {"usr/sbin/crond": f"#!/bin/sh\necho cronie {version}\n"}
    found = import_text(server, "debian", "CRON_TZ=Asia/Tokyo\n@daily /a\n0~5 0 * * * /b\n", **program)
    options = found.jobs["web1.daemon.a"].options
    assert (options.timezone, dict(options.environment)["PATH"]) == ("Asia/Tokyo", path)
    assert found.staying == ([4] if version < "1.6" else [])


@pytest.mark.parametrize(
    ("path", "text", "cause"),
    [
        ("etc/default/cron", "EXTRA_OPTS='-l'\n", "EXTRA_OPTS in /etc/default/cron"),
        ("etc/default/cron", "TZ=CET-1CEST\n", "TZ in /etc/default/cron"),
        ("etc/security/pam_env.conf", "A DEFAULT=b\n", "pam_env.conf"),
        ("etc/security/limits.d/a.conf", "# a\n@daemon hard cpu 5\n", "a.conf:2"),
    ],
)
def test_a_setting_that_is_not_carried_over_keeps_the_line(server, path, text, cause):
    found = import_text(server, "debian", "", **{path: text})
    assert (found.jobs, found.staying) == ({}, [1])
    assert cause in found.err


def test_the_zone_of_debians_cron_is_carried_over(server):
    found = import_text(server, "debian", "", **{"etc/default/cron": "EXTRA_OPTS='-L 5'\nTZ=Asia/Tokyo\n"})
    assert found.jobs["web1.daemon.first"].options.timezone == "Asia/Tokyo"


@pytest.mark.parametrize("line", ["* soft nofile 99999", "* - nproc 65535", "ann - as unlimited", "bob hard cpu 1"])
def test_a_limit_that_does_not_restrict_the_user_is_harmless(line):
    assert crons.find_restriction(f"{line}\n* hard nproc 50\n", {"ann", "*"}) == 2


def test_links_and_missing_homes_depend_on_the_cron(server):
    server.write(
        {"srv/tab": "@daily root /a\n", "etc/crontab": "@daily nobody /b\n", "etc/cron.d/hard": "@daily root /c\n"}
    )
    (server.root / "etc/cron.d/soft").symlink_to("../../srv/tab")
    os.link(server.root / "etc/cron.d/hard", server.root / "srv/hard")
    assert list(server.print_all(CRONIE).jobs) == ["c"]
    assert list(server.print_all(DEBIAN).jobs) == ["b", "a"]


def test_debian_does_not_read_the_folder_of_cronie(server):
    assert server.import_into({**DEBIAN, "var/spool/cron/root": FIRST}).jobs == {}


@pytest.mark.parametrize(
    ("text", "numbers"),
    [
        ("#Ansible: a\nJOB\nJOB", [2]),
        ("#Ansible: off\n#JOB\nJOB", []),
        ("# HEADER: This file was autogenerated at 9 by puppet.\nJOB\n# Puppet Name: a\nA=1\nJOB\nJOB", [5]),
        ("# Chef Name: a\nJOB\nJOB", [2]),
        ("JOB\n# Begin Whenever generated tasks\nJOB\n\nJOB\n# End Whenever generated tasks\nJOB", [3, 5]),
        ("# BEGIN ANSIBLE MANAGED BLOCK\n# a\nJOB\n# END ANSIBLE MANAGED BLOCK\nJOB", [3]),
        ("JOB\n# Lines below here are managed by Salt, do not edit\n# a\nJOB\nJOB", [4, 5]),
        ("# Ansible managed\n\nJOB\n# a\nJOB", [3, 5]),
        ("# Generated file. Do not edit.\nJOB", [2]),
        ("JOB # django-cronjobs for shop\nJOB", [1]),
        ("# DO NOT EDIT THIS FILE - edit the master and reinstall.\nJOB", []),
        ("# run ansible-pull\nJOB\n# mail the generated report\nJOB", []),
    ],
)
def test_the_lines_that_a_tool_manages(text, numbers):
    assert [number for number, _ in find_managed(text.replace("JOB", "@daily /a").split("\n"))] == numbers
