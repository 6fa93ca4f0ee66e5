"""A real daemon passes commands and variables on as the bytes of their files."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

TEXT = "größe-日本"


@pytest.mark.parametrize("user", ["", f"user: {os.geteuid()}"], ids=["no user", "the daemon's own user"])
def test_text_reaches_the_shell_in_an_ascii_locale(tmp_path, user):
    (tmp_path / "env").write_text(f"A={TEXT}\n", "utf-16")
    (tmp_path / "jobs.yaml").write_text(
        f"""
        jobs:
          - name: {TEXT}
            schedule: "@reboot"
            command: echo {TEXT} $A $B $INHERITED $CRONSTABLE_JOB_NAME > out; kill $PPID
            env_file: env
            environment: [{{key: B, value: {TEXT}}}]
            {user}
        """,
        "utf-8",
    )
    environ = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "INHERITED": TEXT}
    subprocess.run([sys.executable, "-m", "cronstable", "-c", "."], cwd=tmp_path, env=environ, check=True, timeout=60)
    assert (tmp_path / "out").read_text("utf-8").split() == [TEXT] * 5
