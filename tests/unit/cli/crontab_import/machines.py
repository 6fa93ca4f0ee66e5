"""A machine with cron in a folder, and the commands that move its jobs. Its users are those that every Linux has."""

import os
import re
from types import SimpleNamespace

import click
import pytest
import yaml
from click.testing import CliRunner

from cronstable_daemon.cli.crontab_import.command import crontab_command
from cronstable_daemon.cli.crontab_import.switch import switch_command
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.system_cron.machine import Machine

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="cron reads only the files of root")
DEBIAN = {"etc/debian_version": "12", "usr/sbin/sendmail": ""}
CRONIE = {"usr/sbin/sendmail": ""}
ALPINE = {"etc/alpine-release": "3.21", "usr/sbin/sendmail": ""}
SPOOL = "var/spool/cron/crontabs"


class Server:
    def __init__(self, root, host="web1"):
        self.root, self.host, self.folder = root, host, root / "etc/cronstable.d"

    @property
    def machine(self):
        return Machine(str(self.root), self.host)

    def write(self, files):
        for name, content in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content if isinstance(content, bytes) else content.encode())
            path.chmod(0o700 if "bin/" in name else 0o600)

    def read(self, name):
        return (self.root / name).read_bytes().decode("latin-1")

    def run(self, command, *words):
        @click.command()
        @click.pass_context
        def main(context):
            # As in the program, a command's result is the exit code.
            context.exit(command.main(words, obj=self.machine, standalone_mode=False) or 0)

        result = CliRunner().invoke(main, catch_exceptions=False)
        return SimpleNamespace(code=result.exit_code, out=result.stdout, err=result.stderr)

    def print_all(self, files):
        """Return the result of the printed form, with its jobs by name and the variables of its defaults."""
        self.write(files)
        result = self.run(crontab_command, "--all")
        config = yaml.safe_load(result.out)
        result.variables = {each["key"]: each["value"] for each in config.get("defaults", {}).get("environment", ())}
        result.jobs = {job["name"]: job for job in config["jobs"]}
        return result

    def import_into(self, files):
        """Return the result of --into, with the loaded jobs by name and the numbers of the lines that stay."""
        self.write(files)
        result = self.run(crontab_command, "--all", "--into", str(self.folder))
        result.jobs = self.load()
        result.staying = [int(number) for number in re.findall(r":(\d+): .*the line stays with cron; \w", result.err)]
        return result

    def load(self):
        return {job.name: job for job in load_once(str(self.folder)).config.jobs} if self.folder.exists() else {}

    def leave_cron(self):
        return self.run(switch_command, "from-cron", "-c", str(self.folder))

    def go_back(self, *options):
        return self.run(switch_command, "to-cron", "-c", str(self.folder), *options)
