"""Finds the processes of a dead daemon by their environment."""

import os
import resource

import pytest

from cronstable.process.process_scan import ProcSource
from cronstable_daemon.system.process_table import Orphan, ProcTable, is_alive


@pytest.mark.parametrize(
    ("parent", "group", "node", "is_found"),
    [
        ("init", 7, "a", True),
        ("python\0-m\0cronstable", 7, "a", False),
        ("init", 6, "a", False),
        ("init", 7, "ab", False),
    ],
)
def test_an_orphan_leads_its_group_and_has_no_daemon(tmp_path, parent, group, node, is_found):
    files = {
        "sys/kernel/random/boot_id": "boot",
        "1/cmdline": parent,
        "7/stat": f"7 (a) b) S 1 {group} {'0 ' * 16}99",
        "7/environ": f"CRONSTABLE_NODE={node}\0CRONSTABLE_RUN_ID=run\0CRONSTABLE_JOB_NAME=a=b\0",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    orphans = ProcTable(None, str(tmp_path)).find_orphans("a")
    assert orphans == ({"run": Orphan("a=b", (7, "boot:99"))} if is_found else {})


def test_a_process_does_not_count_as_gone_at_the_limit_of_open_files():
    table, usual = ProcTable(None), resource.getrlimit(resource.RLIMIT_NOFILE)
    token = table.identify(os.getpid())
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, usual[1]))
    try:
        found = [is_alive(table, (pid, token)) for pid in (os.getpid(), 2**23)]
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, usual)
    assert found == [True, False]


@pytest.mark.parametrize(
    ("state", "code", "is_read"), [("D", 0, False), ("S", 0, False), ("R", 0, True), ("D", 9, True)]
)
def test_the_stat_of_a_process_that_sleeps_within_an_exec_is_not_read(tmp_path, state, code, is_read):
    (folder := tmp_path / str(os.getpid())).mkdir()
    (folder / "stat").write_text(f"7 (a) {state} 1 {os.getpgid(0)} {os.getsid(0)} {'0 ' * 15}99")
    before = ProcSource(str(tmp_path)).describe(os.getpid())
    (folder / "statm").write_text(f"1 1 0 {code} 0 1 0")
    (folder / "status").write_text(f"Name:\ta\nState:\t{state} (word)\nPPid:\t1\n")
    process = ProcSource(str(tmp_path)).describe(os.getpid())
    assert (process.start == 99) is is_read
    assert (process.parent, process.group, process.is_running) == (1, before.group, True)
    assert process.is_same(before)
