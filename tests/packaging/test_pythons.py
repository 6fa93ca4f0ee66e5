"""Follows the README on conda-forge's Pythons, which are built against an older C library than Debian's."""

import shutil
import subprocess

import pytest

from tests.packaging.pages import REPO, slow_install
from tests.packaging.test_pages import README, check_failover

pytestmark = pytest.mark.integration

# The versions are named, so that a new Python for which a dependency has no wheel cannot fail an unchanged checkout.
IN_CI = ("3.15",)
OTHERS = ("3.11", "3.12", "3.13", "3.14")


@pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is not installed: conda install micromamba")
@pytest.mark.parametrize("version", [*IN_CI, *(pytest.param(each, marks=slow_install) for each in OTHERS)])
def test_the_readme_cluster_survives_a_kill(version, shell, free_ports, tmp_path):
    prefix = tmp_path / "conda"
    options = ["--yes", "--quiet", "--no-pyc", "--override-channels", "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, "--prefix", prefix, f"python={version}"], check=True)
    # Most installed modules are never imported, so pip need not compile them.
    shell.run(f"export PATH='{prefix}/bin':$PATH PIP_COMPILE=0", f"cd '{REPO}'", *README["Install"])
    assert shell.run("python --version").startswith(f"Python {version}.")
    check_failover(shell, free_ports(2))
    assert "Traceback" not in shell.output
