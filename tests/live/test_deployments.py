"""Real daemons are replaced as containers are: the new one first, with another host name and another variable."""

import os
import shlex
import signal
import subprocess
from collections import Counter
from contextlib import ExitStack
from datetime import datetime

import pytest

from tests.integration.daemon import DEADLINE, Daemon, wait_until
from tests.live.backends import open_backend

pytestmark = pytest.mark.integration

OFTEN = "*/2 * * * * * *"
# The host name is a part of the names on the machine, so these daemons share only the volume.
OWN_HOST = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"']


class Site:
    """Each run appends its job, its time and its attempt to a ledger. Each alert appends its subject to a file."""

    def __init__(self, folder, stack, sections):
        self._folder, self._stack, self._sections = folder, stack, sections
        self._count = 0
        self.gate = folder / "gate"
        """While this file exists, the run of ``long`` does not end."""
        for name in ("ledger", "alerts"):
            (folder / name).touch()

    def _make_config(self):
        folder = shlex.quote(str(self._folder))
        note = f"echo $CRONSTABLE_JOB_NAME $CRONSTABLE_SCHEDULED_AT $CRONSTABLE_ATTEMPT $RELEASE >>{folder}/ledger"
        retry = {"retry": {"maximumRetries": 1, "initialDelay": 3600, "maximumDelay": 3600}}
        wait = f"while [ -e {folder}/gate ]; do sleep 0.1; done"
        jobs = [
            {"name": "tick", "schedule": OFTEN, "command": note},
            {"name": "paused", "schedule": OFTEN, "command": note},
            {"name": "long", "schedule": OFTEN, "command": f"{note}; {wait}", "concurrencyPolicy": "Forbid"},
            {"name": "retried", "schedule": "@yearly", "command": "false", "onFailure": retry},
        ]
        alert = {"report": {"shell": {"command": f'echo "$CRONSTABLE_SUBJECT" >>{folder}/alerts'}}}
        return {"sharedDefaults": {"alert": alert}, "jobs": jobs, **self._sections}

    def start(self, release):
        self._count += 1
        name = f"web-{self._count}"
        (self._folder / name).mkdir()
        daemon = self._stack.enter_context(Daemon(self._folder / name, prefix=[*OWN_HOST, name]))
        environ = {"RELEASE": str(release), "STATE_DIRECTORY": str(self._folder / "volume")}
        return daemon.start(self._make_config(), environ=environ)

    def list_times(self, job):
        lines = (line.split() for line in (self._folder / "ledger").read_text().splitlines())
        return [int(datetime.fromisoformat(at).timestamp()) for name, at, *_ in lines if name == job]

    def wait_for_runs(self, job, count=1):
        wanted = len(self.list_times(job)) + count
        wait_until(lambda: len(self.list_times(job)) >= wanted, DEADLINE, f"a run of {job}")

    def read_alerts(self):
        return (self._folder / "alerts").read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a process its own host name")
@pytest.mark.parametrize(
    ("nodes", "replacements"),
    [(1, 3), pytest.param(1, 20, marks=pytest.mark.release), pytest.param(3, 21, marks=pytest.mark.release)],
)
def test_deployments_double_nothing_and_forget_nothing(tmp_path, free_ports, nodes, replacements):
    if subprocess.run([*OWN_HOST, "a", "true"], check=False).returncode:
        pytest.skip("this machine allows no namespaces")
    with ExitStack() as stack:
        sections = {}
        if nodes > 1:
            server = stack.enter_context(open_backend("postgres", tmp_path, free_ports)).server
            section = {"backend": "postgres", "postgres": {"url": server.url}}
            sections = {"cluster": section, "state": section}
        site = Site(tmp_path, stack, sections)
        running = [site.start(0) for _ in range(nodes)]
        site.wait_for_runs("tick")
        assert running[0].request("POST", "/jobs/paused/pause", {"durationSeconds": 3600})[0] == 200
        assert running[0].request("POST", "/jobs/retried/start")[0] == 200
        running[0].wait_until(lambda: running[0].fetch_job("retried").get("retry"), "the retry")
        site.wait_for_runs("tick")
        before_pause = site.list_times("paused")

        for number in range(replacements):
            has_long_run = number == 1
            if has_long_run:
                site.gate.touch()
                site.wait_for_runs("tick", 2)
            long_runs = site.list_times("long")
            old, new = running.pop(0), site.start(1 + number // nodes)
            running.append(new)
            if nodes == 1:
                assert new.request("POST", "/jobs/tick/start")[0] == 503
                assert new.request("GET", "/audit")[0] == 503
            site.wait_for_runs("tick")
            old.send(signal.SIGTERM)
            if has_long_run:
                site.wait_for_runs("tick", 3)
                assert site.list_times("long") == long_runs
                site.gate.unlink()
                site.wait_for_runs("long")
            assert old.exit_code(DEADLINE) == 0

        site.wait_for_runs("tick", 2)
        assert running[-1].wait_until(lambda: running[-1].fetch_job("retried").get("retry"), "the retry")
        for daemon in running:
            daemon.stop()
        ticks = sorted(site.list_times("tick"))
        assert ticks == list(range(ticks[0], ticks[-1] + 1, 2))
        assert max(Counter(site.list_times("long")).values()) == 1
        assert (site.list_times("paused"), site.read_alerts()) == (before_pause, "")
