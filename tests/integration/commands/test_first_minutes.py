"""What a new user types after `init` works at once."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import urllib.error
import urllib.request

import pytest

from tests.integration.forks import run_forked

pytestmark = pytest.mark.integration

ENV = {key: value for key, value in os.environ.items() if not key.startswith("CRONSTABLE_")}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@pytest.fixture
def cronstable(tmp_path):
    def call(line):
        argv = [sys.executable, "-m", *shlex.split(line)]
        return subprocess.Popen(
            argv, cwd=tmp_path, env=ENV, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )

    return call


def test_the_starter_has_status_history_and_a_dashboard_and_keeps_control_to_its_owner(cronstable, tmp_path):
    def output(line, code=0):
        exit_code, text = run_forked(shlex.split(line)[1:], cwd=tmp_path, env=ENV, timeout=90)
        assert exit_code == code, text
        return text

    said = output("cronstable init 'my $jobs'")
    start, status = re.findall(r": +(cronstable .*)", said)
    option = start.removeprefix("cronstable ")
    url, token = re.search(r"(http://\S+)#token=(\w+)", said).groups()
    assert (tmp_path / "my $jobs" / "cronstable.token").stat().st_mode & 0o777 == 0o600
    (tmp_path / "old").write_text("old")
    for earlier in (0, 1):
        daemon = cronstable(start)
        try:
            output(f"cronstable health --wait 1m {option}")
            assert "hello" in output(status)
            assert "hello: ok" in output(f"cronstable run hello --wait {option}")
            runs = json.loads(output(f"cronstable runs hello --json {option}"))["runs"]
            assert [run["started_by"] for run in runs if run["trigger"] == "manual"] == ["admin"] * (1 + earlier)
            assert "the token in old was refused" in output(f"cronstable run hello --token-file old {option}", 1)
            with OPENER.open(urllib.request.Request(f"{url}jobs", headers={"X-Cronstable-Token": token})) as page:
                assert page.status == 200
            for path, body in (("jobs", None), ("jobs/hello/logs/text", None), ("jobs/hello/start", b"")):
                with pytest.raises(urllib.error.HTTPError) as refusal:
                    OPENER.open(f"{url}{path}", body)
                with refusal.value as answer:
                    assert answer.status == 401
        finally:
            daemon.send_signal(signal.SIGTERM)
            log = daemon.communicate(timeout=60)[0]
        assert earlier or [line for line in log.splitlines() if " WARNING " in line and "token" not in line] == []
