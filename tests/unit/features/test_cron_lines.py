"""Validation names the crontabs of this machine that have active lines of imported jobs."""

import socket

import pytest

from cronstable.config import format_findings
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.features.cron_lines import advisories
from cronstable_daemon.system_cron.machine import Machine

LINES = "0 3 * * * root pay --token hunter2\n0 4 * * * root bill\n"
PRINTED = """\
# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output is kept but fails no run.
defaults:
  utc: false
  captureStdout: true
  failsWhen:
    producesStdout: false
    producesStderr: false
  environment:
    - {key: PATH, value: "/usr/bin:/bin"}
    - {key: SHELL, value: /bin/sh}
jobs:
  # From /etc/cron.d/shop
  - name: pay
    command: "pay --token hunter2"
    schedule: "0 3 * * *"
    user: root
    workingDirectory: "~root"
  - name: bill
    command: "bill"
    schedule: "0 4 * * *"
    user: root
    workingDirectory: "~root"
"""
"""What the import of 2.9 prints for ``LINES``."""


class Server:
    def __init__(self, root):
        self.crontab, self.config = root / "etc/cron.d/shop", root / "conf"
        self.crontab.parent.mkdir(parents=True)
        self.config.mkdir()
        (root / "etc/debian_version").touch()
        self.crontab.write_text(LINES)
        (self.config / "from-cron.yaml").write_text(PRINTED)

    def validate(self, *, offline=False):
        """Return the findings about cron's lines. The configuration must be valid."""
        result = load_once(str(self.config), offline=offline)
        assert result.config is not None, result.findings
        return [line for line in format_findings(result.findings).splitlines() if "advisory: cron" in line]


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setattr(advisories, "Machine", lambda: Machine(str(tmp_path)))
    return Server(tmp_path)


def test_a_crontab_has_one_advisory_until_its_lines_are_out(server):
    (text,) = server.validate()
    assert "cron runs line 1 (job pay), line 2 (job bill) of /etc/cron.d/shop, so those jobs run twice" in text
    assert "hunter2" not in text
    assert "switch" not in text, "that command does not read a printed file"
    assert server.validate(offline=True) == []
    server.crontab.write_text(f"#{LINES}")
    (text,) = server.validate()
    assert "cron runs line 2 (job bill) of" in text
    server.crontab.unlink()
    assert server.validate() == []


@pytest.mark.parametrize(("node", "count"), [("web1", 1), ("web2", 0)])
def test_a_job_is_checked_only_on_its_nodes(server, node, count):
    cluster = f"{{backend: filesystem, nodeName: {node}, filesystem: {{path: {server.config}}}}}"
    shared = "{clusterPolicy: EveryNode, onNodes: [web1]}"
    (server.config / "site.yaml").write_text(f"cluster: {cluster}\nsharedDefaults: {shared}\n")
    assert len(server.validate()) == count


def test_the_host_name_counts_and_not_the_nodes(server, monkeypatch):
    hosts = []
    monkeypatch.setattr(advisories, "find_duplicates", lambda jobs, machine, host: hosts.append(host) or [])
    server.validate()
    cluster = f"{{backend: filesystem, nodeName: other, filesystem: {{path: {server.config}}}}}"
    (server.config / "site.yaml").write_text(f"cluster: {cluster}\n")
    server.validate()
    assert hosts == [socket.gethostname()] * 2


def test_a_failing_comparison_is_no_error(server, monkeypatch):
    monkeypatch.setattr(advisories, "find_duplicates", lambda *_: 1 / 0)
    (text,) = server.validate()
    assert "could not be compared with the jobs: ZeroDivisionError" in text
