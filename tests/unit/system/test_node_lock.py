"""Tests when the words in a node lock prove that their writer has ended."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from cronstable.system.node_lock import NodeLockFile

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="node locks need /proc")


class Machine:
    """A temporary directory, and a ``/proc`` whose boot id and mount table a test may edit."""

    def __init__(self, root):
        self.root, self.proc, self.locks = root, root / "proc", []
        self.directory = root / f"cronstable-{os.geteuid()}"
        self.file, self.boot_id = self.directory / "node", self.proc / "sys/kernel/random/boot_id"
        self.boot_id.parent.mkdir(parents=True)
        self.boot_id.write_text("first\n")
        (self.proc / "self").mkdir()
        (self.proc / "self/fdinfo").symlink_to("/proc/self/fdinfo")
        self.mount("ext4")

    def mount(self, kind):
        table = re.sub(r" - \S+", f" - {kind}", Path("/proc/self/mountinfo").read_text())
        (self.proc / "self/mountinfo").write_text(table)

    def start(self, *words):
        self.locks.append(lock := NodeLockFile(str(self.root), "node", str(self.proc)))
        if words:
            lock.write(words)
        return lock

    def kill(self, lock):
        self.locks.remove(lock)
        os.close(lock._fd)


@pytest.fixture
def machine(tmp_path):
    yield (machine := Machine(tmp_path))
    for lock in machine.locks:
        lock.remove()


def test_only_the_last_words_of_an_ended_writer_are_returned(machine):
    first = machine.start("a", "longer", "line")
    first.write(["b", "c"])
    machine.kill(first)
    assert machine.start().take() == ["b", "c"]


def test_a_second_process_gets_the_lock_only_after_the_first(machine):
    first, second = machine.start("first"), machine.start()
    for call in (second.take, lambda: second.write(["second"])):
        with pytest.raises(BlockingIOError):
            call()
    second.remove()
    assert machine.file.read_text().endswith(" first\n")
    first.remove()
    second.write(["second"])
    machine.kill(second)
    assert machine.start().take() == ["second"]


def test_an_orderly_end_leaves_no_words_even_to_a_process_that_has_opened_the_file(machine):
    lock = machine.start("a")
    with machine.file.open() as opened:
        lock.remove()
        assert opened.read() == ""
    assert list(machine.directory.iterdir()) == []


def test_a_copy_proves_nothing(machine):
    machine.start("alive")
    shutil.copy(machine.file, machine.root / "copy").replace(machine.file)
    assert machine.start().take() == ()


def test_the_file_of_another_kernel_proves_nothing(machine):
    machine.kill(machine.start("a"))
    machine.boot_id.write_text("second\n")
    assert machine.start().take() == ()


@pytest.mark.parametrize("content", [b"", b"\xff\x00 a\n", b" a\n", b"x" * 10_000], ids=range(4))
def test_a_damaged_file_proves_nothing_and_is_used_again(machine, content):
    machine.kill(machine.start("a"))
    machine.file.write_bytes(content)
    lock = machine.start()
    assert lock.take() == ()
    lock.write(["b"])
    machine.kill(lock)
    assert machine.start().take() == ["b"]


def test_a_deleted_directory_returns_with_the_next_write(machine):
    lock = machine.start("a")
    shutil.rmtree(machine.directory)
    lock.write(["b"])
    machine.kill(lock)
    assert machine.start().take() == ["b"]


def link_directory(machine):
    machine.directory.symlink_to(machine.directory.rename(machine.root / "elsewhere"))


def give_directory_away(machine):
    if os.geteuid():
        pytest.skip("only root can give a directory away")
    os.chown(machine.directory, 65534, -1)


UNUSABLE = {
    "nfs": lambda machine: machine.mount("nfs4"),
    "a sandbox's mount": lambda machine: machine.mount("9p"),
    "an unlisted mount": lambda machine: (machine.proc / "self/mountinfo").write_text(""),
    "no boot id": lambda machine: machine.boot_id.unlink(),
    "an empty boot id": lambda machine: machine.boot_id.write_text("\n"),
    "writable for others": lambda machine: machine.directory.chmod(0o777),
    "another owner": give_directory_away,
    "a symbolic link": link_directory,
}


@pytest.mark.parametrize("spoil", UNUSABLE.values(), ids=UNUSABLE)
def test_a_place_whose_lock_is_no_proof_is_neither_read_nor_written(machine, spoil):
    machine.kill(machine.start("a"))
    spoil(machine)
    for call in (machine.start().take, lambda: machine.start("b")):
        with pytest.raises(OSError):
            call()
    assert machine.file.read_text().endswith(" a\n")
