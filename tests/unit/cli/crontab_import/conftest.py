import os

import pytest

from tests.unit.cli.crontab_import.machines import Server


@pytest.fixture
def server(tmp_path, monkeypatch):
    """A machine on which only ``packaged`` belongs to a package."""
    made = Server(tmp_path)
    made.write({"bin/rpm": "#!/bin/sh\ncase $3 in */packaged) ;; *) exit 1; esac\n"})
    monkeypatch.setattr("socket.gethostname", lambda: made.host)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setattr("cronstable_daemon.system_cron.machine._PACKAGE_QUERIES", [("rpm", "--query", "--file")])
    return made
