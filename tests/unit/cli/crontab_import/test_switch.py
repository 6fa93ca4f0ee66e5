"""``cronstable switch`` moves all lines or none, and finds those that are back."""

import os
import re
import subprocess

import pytest

from cronstable_daemon.cli.crontab_import import switch
from cronstable_daemon.system_cron.duplicates import find_duplicates
from cronstable_daemon.system_cron.marks import MARK
from tests.unit.cli.crontab_import.machines import CRONIE, DEBIAN, SPOOL, as_root

pytestmark = as_root
USER, ROOT = f"{SPOOL}/daemon", f"{SPOOL}/root"
FILES = {
    USER: b"# b\xfcro\nA=1\n0 3 * * * /a \\\\ 5\\%\nA=2\n0 3 * * * /a \\\\ 5\\%\n#Ansible: b\n@daily /b\n",
    ROOT: b"@daily /backup\n",
    "etc/crontab": b"@daily root /c\n",
}


@pytest.fixture
def imported(server):
    server.import_into(DEBIAN | FILES)
    os.chown(server.root / USER, 1, 1)
    return server


def read_crontabs(server):
    """Return each crontab, and any file that is left beside them."""
    paths = [*(server.root / SPOOL).iterdir(), server.root / "etc/crontab"]
    return {path: (path.read_bytes(), path.stat().st_uid, path.stat().st_gid, path.stat().st_mode) for path in paths}


def edit(server, name, old, new):
    assert old in server.read(name)
    (server.root / name).write_bytes(server.read(name).replace(old, new, 1).encode("latin-1"))


def test_the_way_back_restores_every_byte_also_without_a_configuration(imported):
    before = read_crontabs(imported)
    assert imported.leave_cron().out.startswith("Took 4 lines out of cron.")
    assert [line for line in imported.read(USER).splitlines() if line[0] != "#"] == ["A=1", "A=2", "@daily /b"]
    assert imported.leave_cron().out == "The imported lines have already left cron.\n"
    imported.write({"etc/cronstable.d/typo.yaml": "job:"})
    assert imported.go_back().out == "Put 4 lines back into cron.\n"
    assert read_crontabs(imported) == before


@pytest.mark.parametrize(
    ("name", "old", "new", "cause"),
    [
        (USER, "A=2", "A=3", "has changed since the import; delete"),
        (ROOT, "@daily", "#@daily", "no longer has the lines of"),
        ("etc/cronstable.d/web1.root.yaml", "command:", "comand:", "has errors"),
        ("etc/cronstable.d/web1.root.yaml", "user: root", "user: who-left", "has errors"),
        ("etc/cronstable.d/web1.root.yaml", "    command:", "    enabled: false\n    command:", "no job would run"),
        ("etc/cronstable.d/web1.root.yaml", "    command:", "    onNodes: [db]\n    command:", "no job would run"),
        ("etc/cronstable.d/web1.daemon.yaml", "    importedFrom:", "    #", "no job would run"),
        ("etc/systemd/system/cronstable.service", "root", "cronstable", "User=root"),
    ],
)
def test_a_refusal_changes_nothing(imported, name, old, new, cause):
    imported.write({"etc/systemd/system/cronstable.service": "[Service]\nUser=root\n"})
    edit(imported, name, old, new)
    before = read_crontabs(imported)
    done = imported.leave_cron()
    assert (done.code, read_crontabs(imported)) == (1, before)
    assert cause in done.err


@pytest.mark.parametrize(("other_crontab", "code"), [("", 0), (FILES[USER].replace(b"A=2", b"A=3"), 1)])
def test_beside_a_running_daemon_one_crontab_holds_no_other_back(imported, monkeypatch, other_crontab, code):
    imported.leave_cron()
    imported.write({ROOT: FILES[ROOT], USER: other_crontab})
    before = imported.read(USER)
    monkeypatch.setattr(switch, "_is_daemon_running", lambda _: True)
    done = imported.leave_cron()
    assert (done.code, imported.read(USER), "has changed since the import" in done.err) == (code, before, bool(code))
    assert imported.read(ROOT).endswith(f"\n{MARK}@daily /backup\n")


def test_a_folder_without_imported_jobs_is_refused(server):
    server.write({"etc/cronstable.d/a.yaml": "jobs: []"})
    assert server.leave_cron().code == 1


def test_the_refusal_of_a_printed_file_names_the_steps_that_work(server):
    server.write({"etc/cronstable.d/from-cron.yaml": server.print_all(DEBIAN | {ROOT: FILES[ROOT]}).out})
    refusal = server.leave_cron()
    assert (refusal.code, server.read(ROOT)) == (1, "@daily /backup\n")
    assert "--all --into" in refusal.err
    assert "delete that file first" in refusal.err

    (server.folder / "from-cron.yaml").unlink()
    server.import_into({})
    assert server.leave_cron().code == 0
    assert server.read(ROOT).endswith(f"\n{MARK}@daily /backup\n")


def test_the_note_says_once_where_the_jobs_are_and_keeps_no_later_line_from_moving(server):
    server.import_into(DEBIAN | {ROOT: "# mine\n@daily /a\n"})
    server.leave_cron()
    assert server.import_into({ROOT: server.read(ROOT) + "@daily /b\n"}).staying == []
    server.leave_cron()
    own, place, effect, _, *marked = server.read(ROOT).splitlines()
    assert (own, marked) == ("# mine", [f"{MARK}@daily /a", f"{MARK}@daily /b"])
    assert place.endswith(f"{server.folder}/web1.root.2.yaml and {server.folder}/web1.root.yaml")
    assert "no effect. `cronstable status` shows" in effect


def test_cronie_gets_no_block_of_comments_that_it_refuses(server):
    name = "var/spool/cron/root"
    text = "".join(f"@daily /bill {number} {'ü' * 200}\n" for number in range(170)) + "#Ansible: b\n@daily /b\n"
    server.import_into(CRONIE | {name: text})
    before = server.read(name)
    assert server.leave_cron().code == 0
    switched = server.read(name)
    assert max(map(len, re.findall(r"(?m)(?:^#.*\n)+", switched))) < 32_768 < len(switched) / 2
    assert "#Ansible: b\n@daily /b\n" in switched
    assert (server.leave_cron().code, server.read(name)) == (0, switched)
    assert (server.go_back().code, server.read(name)) == (0, before)


def test_nothing_moves_from_a_crontab_that_cronie_refuses_for_its_comments(server):
    done = server.import_into(CRONIE | {"var/spool/cron/root": "# old\n" * 5500 + "@daily /a\n"})
    assert (done.jobs, "comments in a row" in done.err) == ({}, True)


def test_a_line_whose_job_was_deleted_stays(imported):
    (imported.folder / "web1.root.yaml").unlink()
    assert imported.leave_cron().out.startswith("Took 3 lines")
    assert imported.read(ROOT) == "@daily /backup\n"


@pytest.mark.parametrize("function", ["fsync", "replace"])
@pytest.mark.parametrize("failing_call", [1, 2, 3])
def test_a_file_that_cannot_be_written_undoes_the_others(imported, monkeypatch, function, failing_call):
    real, calls = getattr(os, function), []

    def fail(*args):
        calls.append(args)
        if len(calls) == failing_call:
            raise OSError(28, "No space left on device")
        return real(*args)

    before = read_crontabs(imported)
    monkeypatch.setattr(os, function, fail)
    done = imported.leave_cron()
    assert (done.code, read_crontabs(imported)) == (1, before)
    assert "cannot be replaced: No space left" in done.err


def test_the_way_back_adds_no_line_twice(imported):
    imported.leave_cron()
    imported.write({ROOT: imported.read(ROOT) + "@daily\t/backup\n"})
    assert "keeps only once" in imported.go_back().err
    assert imported.read(ROOT) == "@daily\t/backup\n"


def test_the_way_back_names_the_jobs_whose_lines_are_gone(imported):
    imported.leave_cron()
    imported.write({ROOT: "@daily /other\n"})
    done = imported.go_back()
    assert (done.code, done.out) == (1, "Put 3 lines back into cron.\n")
    assert (done.err.count("\n"), "cron has no line for web1.root.backup;" in done.err) == (1, True)


@pytest.mark.parametrize(
    ("moved", "active", "numbers"),
    [
        ("cd /srv/releases/41 && bin/bill", "cd /srv/releases/42 && bin/bill", [1]),
        ("docker exec shop bill", "docker exec shop bill >/dev/null", [1]),
        ("docker exec shop bill", "docker exec blog bill", []),
        ("ssh db1 dump", "ssh db2 dump", []),
    ],
)
def test_an_edited_line_is_found_if_it_does_the_same_work(server, moved, active, numbers):
    jobs = server.import_into(DEBIAN | {ROOT: f"@daily {moved}\n"}).jobs.values()
    server.write({ROOT: f"@daily {active}\n"})
    assert [each.number for each in find_duplicates(jobs, server.machine, "web1")] == numbers


def test_a_deployment_is_taken_out_again(imported):
    imported.leave_cron()
    imported.write({ROOT: b"# (deploy.cron installed on Tue Jan  5 03:00:00 2027)\n" + FILES[ROOT]})
    assert imported.leave_cron().out.startswith("Took 1 line out")


def test_a_line_that_comes_back_beside_moved_ones_is_taken_out_again(imported):
    imported.leave_cron()
    edit(imported, USER, MARK, "@hourly /new\n")
    assert imported.leave_cron().out.startswith("Took 1 line out")
    assert [line for line in imported.read(USER).splitlines() if line[0] == "@"] == ["@hourly /new", "@daily /b"]


def test_a_lines_input_is_in_no_command_and_the_line_is_still_found(server):
    (job,) = server.import_into(DEBIAN | {ROOT: "@daily cat; env%sesame $HOME `x` \\n%INPUT\n"}).jobs.values()
    assert "sesame" not in job.command
    variables = dict(job.options.environment)
    printed = subprocess.check_output(["sh", "-c", job.command], env=variables, text=True)
    assert (printed.startswith("sesame $HOME `x` \\n\nINPUT\n"), printed.count("sesame")) == (True, 1)
    server.write({ROOT: "@hourly cat; env%other\n"})
    assert [each.number for each in find_duplicates([job], server.machine, "web1")] == [1]


@pytest.mark.parametrize("is_printed", [False, True])
@pytest.mark.parametrize(
    ("text", "numbers"),
    [
        ("{mark}{line}\n", []),
        ("{line}\n", [1]),
        ("{mark}{line}\n# again\n{line}\n", [3]),
        ("0  3\t* * *  /a \\\\ 5\\%\n", [1]),
        ("5 4 * * * /a \\\\ 5\\%\n", [1]),
        ("{mark}{line}\n5 4 * * * /a \\\\ 5\\%\n", []),
        ("#{line}\n0 3 * * * /a 6\n", []),
        ("{line} >>/var/log/a 2>&1\n", [1]),
        ("0 3 * * * flock -n /run/a nice /a \\\\ 5\\% | logger\n", [1]),
        ("{mark}{line}\n{line} >/var/log/a\n", []),
        ("0 3 * * * cd /srv/other && /a \\\\ 5\\%\n", []),
    ],
)
def test_a_line_that_is_back_is_found(server, is_printed, text, numbers):
    line = "0 3 * * * /a \\\\ 5\\%"
    files = {**DEBIAN, USER: f"{line}\n"}
    if is_printed:
        server.write({"etc/cronstable.d/from-cron.yaml": server.print_all(files).out})
    else:
        server.import_into(files)
    server.write({USER: text.format(mark=MARK, line=line), ROOT: f"{line}\n"})
    found = find_duplicates(server.load().values(), server.machine, "web1")
    assert [(each.crontab, each.number) for each in found] == [(f"/{USER}", number) for number in numbers]


def test_only_the_jobs_own_server_finds_its_line_also_after_an_edit_of_the_job(imported):
    edit(imported, "etc/cronstable.d/web1.root.yaml", "command: /backup", "command: /better-backup")
    jobs = [imported.load()["web1.root.backup"]]
    assert [each.number for each in find_duplicates(jobs, imported.machine, "web1")] == [1]
    assert find_duplicates(jobs, imported.machine, "web2") == []
