"""The fixtures of the kit's pytest plugin."""

import os

import pytest


@pytest.mark.skipif(not os.access("/dev/shm", os.W_OK), reason="this system has no /dev/shm")
def test_memory_path_is_empty_and_in_memory(memory_path):
    assert list(memory_path.iterdir()) == []
    assert memory_path.stat().st_dev == os.stat("/dev/shm").st_dev
