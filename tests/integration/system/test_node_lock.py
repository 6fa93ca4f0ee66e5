"""The node lock between real processes."""

import os
import signal
import subprocess
import sys

import pytest

from cronstable.system.node_lock import NodeLockFile

WRITER = """
import subprocess, sys
from cronstable.system.node_lock import NodeLockFile
NodeLockFile(sys.argv[1], "node").write(["last"])
subprocess.Popen(["cat"], close_fds=False)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.integration
def test_a_frozen_process_keeps_the_lock_and_its_child_does_not(tmp_path):
    lock = NodeLockFile(str(tmp_path), "node")
    with subprocess.Popen(
        [sys.executable, "-c", WRITER, tmp_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as one:
        try:
            assert one.stdout.readline()
            one.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, one.pid, os.WSTOPPED)
            with pytest.raises(BlockingIOError):
                lock.take()
        finally:
            one.kill()
        one.wait(30)
        assert lock.take() == ["last"]
    lock.remove()
