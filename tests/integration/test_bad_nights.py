"""The recipes' commands go through an error, a full disk, a timeout and a cancel on each kind of Linux."""

import os
import re
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest
import yaml

from tests.integration.daemon import Daemon
from tests.live.backends import create_postgres
from tests.packaging.pages import REPO

pytestmark = pytest.mark.integration

DISK_BYTES = 8 << 20
DATE = {"CRONSTABLE_SCHEDULED_DATE": "2028-03-01"}


def read_commands(recipe):
    page = (REPO / f"docs/recipes/{recipe}.md").read_text(encoding="utf-8")
    jobs = yaml.safe_load(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])["jobs"]
    return [job["command"] for job in jobs]


class Site:
    """A daemon whose jobs see a small disk at ``folder/disk``. The test sees that disk at ``disk``."""

    def __init__(self, daemon, folder, pid, make_work):
        self.daemon, self.folder, self._make_work = daemon, folder, make_work
        self.disk = Path(f"/proc/{pid}/root{folder}/disk")
        self.variables, self._count = dict(DATE), 0

    def run(self, command, *, cancel_when=None, **keys):
        """Run a command as a new job, and return its outcome."""
        self._count += 1
        daemon, name = self.daemon, f"night-{self._count}"
        job = {"name": name, "schedule": "@manual", "failsWhen": {"producesStderr": False}, **keys}
        variables = {**self.variables, "NIGHT": name}  # An equal job would count as renamed, and have the earlier runs.
        job["environment"] = [{"key": key, "value": value} for key, value in variables.items()]
        daemon.reload({"jobs": [job | self._make_work(command)]})
        daemon.wait_until(lambda: daemon.request("POST", f"/jobs/{name}/start")[0] < 300, "the start")
        if cancel_when is not None:
            daemon.wait_until(cancel_when, "the work")
            daemon.request("POST", f"/jobs/{name}/cancel")
        (row,) = daemon.wait_until(lambda: daemon.request("GET", f"/jobs/{name}/runs")[1]["runs"], "the end")
        return "timeout" if row["exit_code"] == -100 else row["outcome"]

    def expect_no_change(self, outcome, command, **keys):
        before = self._read_files()
        assert (self.run(command, **keys), self._read_files()) == (outcome, before)

    def expect_no_change_on_a_full_disk(self, command):
        filler = self.disk / "filler"
        filler.write_bytes(bytes(os.statvfs(self.disk).f_bfree * os.statvfs(self.disk).f_bsize))
        self.expect_no_change("failure", command)
        filler.unlink()

    def expect_no_change_when_ended(self, command):
        self.expect_no_change("timeout", command, executionTimeout=0.5)
        self.expect_no_change("cancelled", command, cancel_when=lambda: any(self.disk.glob("*.part")))

    def add_old_file(self, name):
        (self.disk / name).write_text("old")
        os.utime(self.disk / name, (0, 0))

    def _read_files(self):
        return {path.name: hash(path.read_bytes()) for path in self.disk.iterdir()}


@pytest.fixture
def site(linux, tmp_path, request):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        (folder := Path(name)).chmod(0o755)
        (folder / "disk").mkdir()
        mount = f"mount -t tmpfs -o size={DISK_BYTES},mode=777 none {folder}/disk"
        if getattr(request, "param", "local") == "ssh":
            target = linux.add_target(prelude=mount)
            with Daemon(tmp_path, may_fork=True) as daemon:
                daemon.start({"jobs": []})
                yield Site(daemon, folder, target.process.pid, lambda text: {"ssh": linux.targets.section(text)})
        else:
            with Daemon(tmp_path, prefix=[*linux.prefix, "sh", "-ec", f'{mount}; exec "$@"', "sh"]) as daemon:
                daemon.start({"jobs": []})
                yield Site(daemon, folder, daemon.process.pid, lambda text: {"command": text})


def prepare_backup(folder):
    (script,) = read_commands("nightly-backup")
    return script.replace("/mnt/backup", f"{folder}/disk").replace("/srv/data", f"{folder}/data")


@pytest.mark.rotate("linux")
@pytest.mark.parametrize("site", ["local", "ssh"], indirect=True)
def test_only_a_complete_backup_replaces_the_old_ones(site):
    backup, data = prepare_backup(site.folder), site.folder / "volume"
    site.add_old_file("data-2001-01-01.tar.gz")
    site.add_old_file("data-notes.txt")
    site.expect_no_change("failure", backup)
    (data / "lost+found").mkdir(parents=True)
    (data / "current").symlink_to("/etc")
    (site.folder / "data").symlink_to(data)
    site.expect_no_change("failure", backup)
    (data / "orders").write_text("1")
    site.expect_no_change_on_a_full_disk(backup)
    os.truncate(data / "orders", 1 << 40)
    site.expect_no_change_when_ended(backup)

    (data / "orders").write_text("2")
    site.add_old_file("data-crashed.part")
    assert site.run(backup) == "success"
    assert sorted(os.listdir(site.disk)) == ["data-2028-03-01.tar.gz", "data-notes.txt"]
    with tarfile.open(site.disk / "data-2028-03-01.tar.gz") as archive:
        assert archive.extractfile(str(data / "orders").lstrip("/")).read() == b"2"


def test_only_gnu_tar_may_exit_with_1(linux, tmp_path):
    for name in ("disk", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "data/orders").touch()
    done = linux.run("/bin/sh", "-c", 'tar() { command tar "$@"; return 1; }\n' + prepare_backup(tmp_path))
    assert (done.returncode, len(os.listdir(tmp_path / "disk"))) == ((1, 0) if linux.name == "busybox" else (0, 1))


def test_data_that_vanishes_during_the_backup_is_a_failure(linux, tmp_path):
    for name in ("disk", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "data/orders").touch()
    done = linux.run("/bin/sh", "-c", 'tar() { rm -f "$data/orders"; command tar "$@"; }\n' + prepare_backup(tmp_path))
    assert (done.returncode, os.listdir(tmp_path / "disk")) == (1, [])


@pytest.mark.rotate("linux")
def test_only_a_complete_export_replaces_the_file_and_the_rows(site, free_ports):
    def ask(database, statement):
        return subprocess.check_output(["psql", "-At", database, "-c", statement], env=site.variables, text=True)

    def set_orders(source):
        ask("shop", f"CREATE OR REPLACE VIEW orders AS SELECT timestamptz '2028-02-29 12:00Z' placed_at FROM {source}")

    extract, load = (f"cd {site.folder}/disk\n{script}" for script in read_commands("daily-export"))
    with create_postgres(free_ports) as server:
        server.start()
        site.variables |= {"PGHOST": "127.0.0.1", "PGPORT": str(server.port), "PGUSER": "postgres"}
        site.variables["PATH"] = f"{os.path.dirname(server.find('psql'))}:/usr/bin:/bin"
        for name in ("shop", "warehouse"):
            server.query(f"CREATE DATABASE {name}")
        ask("warehouse", "CREATE TABLE orders (placed_at timestamptz)")
        ask("warehouse", "CREATE TABLE loaded_days (day date PRIMARY KEY, loaded_at timestamptz)")
        site.expect_no_change("failure", extract)
        site.expect_no_change("failure", load)
        set_orders("generate_series(1, 3)")
        site.add_old_file("orders-crashed.part")
        assert (site.run(extract), site.run(load)) == ("success", "success")
        (file,) = site.disk.iterdir()
        assert file.name == "orders-2028-02-29.csv"

        site.expect_no_change_on_a_full_disk(extract)
        set_orders("pg_sleep(700)")
        site.expect_no_change_when_ended(extract)

        file.write_text("no time\n")
        assert site.run(load) == "failure"
        file.unlink()
        os.mkfifo(file)
        with file.open("r+b", buffering=0):  # The load waits for its rows, after it has deleted the old ones.
            assert (
                site.run(load, cancel_when=lambda: "FROM" in ask("shop", "TABLE pg_stat_progress_copy")) == "cancelled"
            )
            assert site.run(load, executionTimeout=0.5) == "timeout"
        assert ask("warehouse", "SELECT count(*) FROM orders") == "3\n"


@pytest.mark.rotate("linux")
@pytest.mark.parametrize("recipe", ["billing-chain", "frequent-sync", "morning-audit"])
def test_the_other_recipes_pass_on_the_failure_of_their_one_program(linux, recipe):
    for command in read_commands(recipe):
        script = re.sub(r"^/opt/\S+", "sh -c 'exit 7' sh", command)
        assert linux.run("/bin/sh", "-c", script, env=os.environ | DATE).returncode == 7
