"""``import crontab --all --into`` keeps users and servers apart."""

import shutil
from zoneinfo import TZPATH

import pytest

from cronstable_daemon.cli.crontab_import import folder
from cronstable_daemon.cli.crontab_import.command import crontab_command
from tests.unit.cli.crontab_import.machines import DEBIAN, SPOOL, Server, as_root

pytestmark = as_root
FILES = {
    **DEBIAN,
    f"{SPOOL}/daemon": "PATH=/ann/bin\nMAILTO=ann@x.org\n# cronstable: name=backup\n@daily /mine\n",
    f"{SPOOL}/root": "@daily /backup\n@reboot /worker &\n",
    "etc/cron.d/daemon": "MAILTO=ops\n@daily root /a\nPATH=/app/bin\n@daily daemon /b\n",
}
ADDED = "  - {name: added, command: tar, schedule: '@daily'}\n"


def list_files(server):
    return {path.name: path.read_text() for path in server.folder.iterdir()}


def test_each_crontab_gets_a_private_file(server):
    found = server.import_into(FILES)
    assert found.code == 0
    modes = {path.name: path.stat().st_mode & 0o777 for path in server.folder.iterdir()}
    assert modes == dict.fromkeys(["web1.daemon.yaml", "web1.root.yaml", "web1.cron.d-daemon.yaml"], 0o600)
    assert {name: job.options.user for name, job in found.jobs.items()} == {
        "web1.cron.d-daemon.a": "root",
        "web1.cron.d-daemon.b": "daemon",
        "web1.daemon.backup": "daemon",
        "web1.root.backup": "root",
        "web1.root.worker": "root",
    }
    assert not any(job.options.inherits_environment or job.options.at_each_start for job in found.jobs.values())


@pytest.mark.parametrize(
    ("file", "user", "path", "to"),
    [("web1.daemon.yaml", "daemon", "/ann/bin", "ann@x.org"), ("web1.cron.d-daemon.yaml", None, "/usr/bin:/bin", None)],
)
def test_an_added_job_has_a_users_settings_only_if_it_runs_as_that_user(server, file, user, path, to):
    server.import_into(FILES)
    (server.folder / file).write_text(list_files(server)[file] + ADDED)
    options = server.load()["added"].options
    assert (options.user, dict(options.environment)["PATH"]) == (user, path)
    assert options.raw["alert"]["report"]["mailto"]["to"] == (to or "root")


def test_the_files_of_two_servers_fit_into_one_folder(server, tmp_path):
    berlin = Server(tmp_path / "other", "web1.example.org")
    berlin.write({"etc/timezone": "Asia/Tokyo\n"})
    shutil.copy(f"{TZPATH[0]}/Europe/Berlin", berlin.root / "etc/localtime")
    for each in (server, berlin):
        each.import_into(FILES)
    assert not list_files(server).keys() & list_files(berlin).keys()
    shutil.copytree(berlin.folder, server.folder, dirs_exist_ok=True)
    jobs = server.load()
    assert len(jobs) == 10
    own, other = jobs["web1.root.backup"], jobs["web1.example.org.root.backup"]
    assert (own.options.on_nodes, other.options.on_nodes) == (("web1",), ("web1.example.org",))
    assert other.schedule.next_after(1_800_000_000) == own.schedule.next_after(1_800_000_000) - 3600


def test_a_later_import_writes_only_the_new_lines(server):
    server.import_into(FILES)
    before = list_files(server)
    again = server.import_into({})
    assert list_files(server) == before
    assert again.err.endswith("to move at the switch: 5 lines; to stay with cron: 0 lines\n")
    assert server.leave_cron().code == 0
    later = server.import_into({f"{SPOOL}/daemon": server.read(f"{SPOOL}/daemon") + "@daily /new\n@daily backup\n"})
    assert list_files(server).keys() - before.keys() == {"web1.daemon.2.yaml"}
    assert list_files(server).items() > before.items()
    assert later.jobs.keys() - again.jobs.keys() == {"web1.daemon.new", "web1.daemon.backup-2"}
    assert "Took 2 lines" in server.leave_cron().out


def test_a_link_in_the_folder_is_not_followed(server):
    server.write({"etc/cronstable.d/.keep": "", "srv/other.yaml": ""})
    (server.folder / "web1.root.yaml").symlink_to(server.root / "srv/other.yaml")
    assert "web1.root.backup" in server.import_into(FILES).jobs
    assert server.read("srv/other.yaml") == ""


def test_a_file_that_the_loader_refuses_is_not_written(server, monkeypatch):
    format_file = folder.format_own_file
    monkeypatch.setattr(folder, "format_own_file", lambda *args: format_file(*args).replace("ann@x.org", "a\\tb"))
    found = server.import_into(FILES)
    assert (found.code, len(found.jobs)) == (1, 4)
    assert "crontabs/daemon: the daemon would refuse the result" in found.err


def test_nothing_is_written_into_a_folder_with_errors(server):
    server.write({**FILES, "etc/cronstable.d/a.yaml": "job: []"})
    assert server.run(crontab_command, "--all", "--into", str(server.folder)).code == 1
    assert list(list_files(server)) == ["a.yaml"]


@pytest.mark.parametrize("words", [(), ("--into", "{}")])
def test_no_text_of_a_user_controls_the_terminal(server, words):
    code = "\x1b]0;title\x07\x1b[2J\x9b"
    lines = [f"{code} * * * * a", f"@daily {code} a", f"@daily root {code}", f"CRON_TZ={code}", "@daily root a"]
    server.write({"etc/crontab": "\n".join(lines) + "\n", f"etc/cron.d/{code}": "", f"var/spool/cron/{code}": "a\n"})
    done = server.run(crontab_command, "--all", *(word.format(server.folder) for word in words))
    assert "stays with cron" in done.err
    assert (done.out + done.err).replace("\n", "").isprintable()
