"""Runs each test of this folder in a pytest of its own: in new namespaces, or with the marker ``nfs`` in a guest.

Every host, mount and process of the test ends with that pytest.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.hosts import guest, machines, sites
from tests.hosts.lab import ENVIRONMENT, Lab
from tests.hosts.nfs import NfsLab

IS_INSIDE = "CRONSTABLE_INSIDE_LAB" in os.environ
TIMEOUT = 1700
collect_ignore_glob = [] if IS_INSIDE or "CRONSTABLE_HOST_TESTS" in os.environ else ["test_*.py"]


def pytest_configure(config):
    config.addinivalue_line("markers", "nfs: the hosts run in a guest, beside the kernel's NFS server")
    config.addinivalue_line("markers", "machines: the test adds machines with systemd and sshd")
    config.addinivalue_line("markers", "ipv6: the hosts have only IPv6 addresses")


@pytest.fixture
def lab(request):
    """The test's network, without hosts. Use it only in the test's body, because it is None in the outer pytest."""
    if not IS_INSIDE:
        yield None
        return
    is_marked = request.node.get_closest_marker
    lab = NfsLab() if is_marked("nfs") else Lab(ipv6=bool(is_marked("ipv6")))
    yield lab
    logs = {host.name: host.read_log() for host in lab.hosts if host.daemon}
    for name, log in logs.items():
        print(f"-- the log of {name}\n{log}")
    assert [name for name, log in logs.items() if "Traceback" in log] == []


@pytest.fixture(scope="session")
def libraries():
    """Fills the package index of a ``Site``."""
    if not IS_INSIDE:
        sites.download_libraries()


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    if IS_INSIDE:
        return None
    if os.geteuid() != 0:
        pytest.skip("separate hosts need root: sudo make test-hosts")
    guest.install()
    if pyfuncitem.get_closest_marker("machines"):
        machines.install()
    variables = ENVIRONMENT | {
        "CRONSTABLE_INSIDE_LAB": 1,
        "CRONSTABLE_HOST_TOOLS": guest.TOOLS,
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": 1,
    }
    command = [
        *("env", "-i", *(f"{name}={value}" for name, value in variables.items())),
        *(sys.executable, "-m", "pytest", "-qs", "--color=no", "-c", os.devnull, "-p", "no:cacheprovider"),
        *(f"--confcutdir={Path(__file__).parent}", "--import-mode=importlib", f"{pyfuncitem.path}::{pyfuncitem.name}"),
    ]
    if pyfuncitem.get_closest_marker("nfs"):
        with tempfile.TemporaryDirectory() as scratch:
            code = guest.run(command, Path(scratch), TIMEOUT)
    else:
        isolate = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with machines.create_cgroup() as join:
            code = subprocess.call([*join, *isolate, *command], timeout=TIMEOUT)
    if code != 0:
        pytest.fail(f"the inner pytest ended with {code}; see its output", pytrace=False)
    return True
