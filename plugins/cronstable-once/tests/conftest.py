"""Installs the store of ``small_store.py`` as a third party's plugin, so that these tests need no other plugin."""

import os
import shutil
import sys
from pathlib import Path

import pytest


@pytest.fixture
def config(tmp_path, memory_path, monkeypatch):
    """Return a configuration whose store is the file ``state.db`` beside it. Child processes can use it too."""
    site = tmp_path / "site"
    (metadata := site / "small_store-1.0.dist-info").mkdir(parents=True)
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: small-store\nVersion: 1.0\n")
    (metadata / "entry_points.txt").write_text("[cronstable.plugins]\nsmall = small_store\n")
    shutil.copy(Path(__file__).with_name("small_store.py"), site)
    monkeypatch.syspath_prepend(site)
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep if "PYTHONPATH" in os.environ else None)
    path = memory_path / "cronstable.yaml"
    path.write_text(f"state: {{backend: small, small: {{path: {memory_path}/state.db}}}}\n")
    yield path
    sys.modules.pop("small_store", None)
