"""The table of processes knows real processes by their start."""

import os
import subprocess

from cronstable_daemon.system.process_table import ProcTable


def test_a_process_is_known_by_its_start_and_a_zombie_is_gone():
    table = ProcTable(None)
    own = table.identify(os.getpid())
    assert own is not None
    assert own == table.identify(os.getpid())
    child = subprocess.Popen(["sleep", "60"], start_new_session=True)
    mark = table.identify(child.pid)
    assert mark is not None
    assert mark != own
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert table.identify(child.pid) is None
    child.wait()
    assert table.identify(child.pid) is None


def test_a_machine_without_proc_knows_no_processes(tmp_path):
    assert ProcTable(None, str(tmp_path)).identify(os.getpid()) is None
