"""Checks that the plugin framework works without the daemon."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from cronstable import api, cluster, leadership
from tests.daemons import get_plugins

pytestmark = pytest.mark.slow

BLOCKED = ("cronstable_daemon", "cronstable.testing")
# With None in sys.modules, the import of a package, or of anything in it, raises ModuleNotFoundError.
RUN_BLOCKED = f"import runpy, sys; sys.modules.update(dict.fromkeys({BLOCKED})); runpy.run_path(sys.argv[1])"


def test_the_framework_loads_plugins_validates_and_elects_without_the_daemon(tmp_path):
    command = [sys.executable, "-c", RUN_BLOCKED, Path(__file__).with_name("host_alone.py")]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "plugin_errors": [],
        "backends": sorted(get_plugins().election_backends),
        "valid": [True, False],
        "names": [f"{module.__name__}.{name}" for module in (api, cluster, leadership) for name in module.__all__],
        "leaders": ["first", "second"],
    }
