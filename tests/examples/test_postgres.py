"""Validates the configuration in ``example/postgres``."""

import subprocess
import sys


def test_example_validates_and_imports_only_its_own_driver(repo):
    example = repo / "example/postgres/node.yaml"
    command = [sys.executable, "-X", "importtime", "-m", "cronstable", "--validate-config", "-c", example]
    imports = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stderr
    assert "cronstable_postgres.settings" in imports
    assert "psycopg" in imports.split()
    assert "redis" not in imports.split()
