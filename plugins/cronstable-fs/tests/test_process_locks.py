"""Process locks: a lease is released early only if its holder's process has provably ended."""

import contextlib
import errno
import json
import os
import random
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cronstable_fs.process_locks import REPLACED_KEPT_OPEN

from cronstable.api import Held, Seen, StoreUnavailable, Vacant

pytestmark = pytest.mark.slow

HOLDER_ENDED_MESSAGE = " died; "


def document(share: Any) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(share.lease.read_bytes())
    return found


def rewrite(share: Any, **life: str) -> None:
    """Change the lease's reference to its process lock."""
    found = document(share)
    found["life"] |= life
    share.lease.write_text(json.dumps(found))


def life(share: Any) -> Path:
    """Return the only process lock file."""
    (name,) = share.list_process_locks()
    path: Path = share.root / "default" / "life" / "cluster%2Fleader" / name
    return path


# -- the proof --------------------------------------------------------------------------------------------------------


def test_dead_holders_lease_is_released_at_once_and_logged(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    assert b.seen().record.holder == a.me
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)
    (line,) = b.host.logged(HOLDER_ENDED_MESSAGE)
    assert line == "cluster: leader a died; its lease is free for the next one"
    taken = b.win()
    assert taken.fence == grant.fence + 1
    assert share.list_process_locks() == [document(share)["life"]["file"]]
    assert share.list_temporary_files() == []


def test_dead_holders_renewed_lease_is_released(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    answer = a.renew(grant)
    assert isinstance(answer, Held)
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)


def test_silent_live_process_is_never_treated_as_dead(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    before = share.lease.read_bytes()
    for _ in range(50):
        b.clock.advance(3600.0)
        assert isinstance(b.observe(), Seen)
    assert share.lease.read_bytes() == before
    assert isinstance(a.renew(grant), Held)


def test_one_of_two_concurrent_observers_releases_the_lease(share: Any) -> None:
    a, b, c = share.mortal("a"), share.mortal("b"), share.mortal("c")
    grant = a.win()
    a.disk.die()
    answers: list[Any] = []

    def between(n: int, name: str) -> None:
        if name == "lock" and not answers:
            answers.append(None)
            answers[0] = c.observe()

    b.disk.after = between
    answers.append(b.observe())
    # The second observer found the process lock busy, so it has no proof yet.
    assert answers == [Seen(answers[0].record), Vacant(grant.fence)]
    assert c.observe() == Vacant(grant.fence)
    assert not c.host.logged(HOLDER_ENDED_MESSAGE)


@pytest.mark.parametrize("step", range(60))
def test_interleaved_observers_converge(share: Any, step: int) -> None:
    """Interrupt one observer with another at each call. Neither blocks, and their next reads agree."""
    a, b, c = share.mortal("a"), share.mortal("b"), share.mortal("c")
    grant = a.win()
    a.disk.die()
    start = len(b.disk.calls)

    def between(n: int, name: str) -> None:
        if n == start + step:
            c.observe()

    b.disk.before = between
    b.observe()
    assert b.observe() == Vacant(grant.fence)
    assert c.observe() == Vacant(grant.fence)
    assert share.list_temporary_files() == []
    winner = c.win()
    assert isinstance(b.acquire(), Seen)
    assert isinstance(c.renew(winner), Held)


def test_a_lease_that_was_taken_between_the_proof_and_the_lock_is_left_alone(share: Any) -> None:
    a, b, c = share.mortal("a"), share.mortal("b"), share.mortal("c")
    a.win()
    a.disk.die()
    taken: list[Any] = []

    def between(n: int, name: str) -> None:
        # The first lock is the process lock, and the second is the lease's mutex.
        if name == "lock" and b.disk.calls.count("lock") == 2 and not taken:
            assert isinstance(c.observe(), Vacant)
            taken.append(c.win())

    b.disk.before = between
    answer = b.observe()
    assert isinstance(answer, Seen)
    assert answer.record.holder == c.me
    assert isinstance(c.renew(taken[0]), Held)


# -- no proof ---------------------------------------------------------------------------------------------------------


def swap_directory(share: Any, change: Callable[[Path], None]) -> None:
    """Rename the whole directory away and put something in its place, while its nodes run."""
    away = share.root.with_name("away")
    os.rename(share.root, away)
    change(away)


@pytest.mark.parametrize("alive", [True, False], ids=["alive", "dead"])
def test_a_copy_of_the_directory_in_its_place_proves_nothing(share: Any, alive: bool) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    if not alive:
        a.disk.die()
    swap_directory(share, lambda away: shutil.copytree(away, share.root))
    assert isinstance(b.observe(), Seen)


def test_hard_linked_or_renamed_directory_keeps_its_process_locks(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    swap_directory(share, lambda away: shutil.copytree(away, share.root, copy_function=os.link))
    assert isinstance(b.observe(), Seen)
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)


def test_recreated_or_removed_lock_file_proves_nothing(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    path = life(share)
    content = path.read_bytes()
    kept = path.with_name("kept")
    path.rename(kept)
    assert isinstance(b.observe(), Seen)
    path.write_bytes(content)
    assert isinstance(b.observe(), Seen)


def test_a_file_with_another_content_proves_nothing(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    life(share).write_bytes(b"somebody else\n")
    a.disk.die()
    assert isinstance(b.observe(), Seen)


def test_lock_of_another_kernel_proves_nothing(share: Any, tmp_path: Path) -> None:
    """The exporting host sees a local disk, but its locks are separate from those of its clients."""
    a, b = share.mortal("a"), share.mortal("b")
    other = tmp_path / "boot_id"
    other.write_text("another machine\n")
    a.disk.kernel = other
    a.win()
    share.server.forget()
    assert isinstance(b.observe(), Seen)


def test_missing_boot_id_disables_process_locks(share: Any, tmp_path: Path) -> None:
    a = share.mortal("a")
    a.disk.kernel = tmp_path / "missing"
    a.win()
    assert "life" not in document(share)
    assert share.list_process_locks() == []


@pytest.mark.parametrize(
    "kind", ["nfs4", "nfs", "cifs", "ceph", "fuse.glusterfs", "fuse", "fuse.sshfs", "9p", "virtiofs", "lustre", "vfat"]
)
def test_shared_mount_disables_process_locks(share: Any, kind: str) -> None:
    a, b, c = share.mortal("a"), share.mortal("b", kind), share.mortal("c", kind)
    grant = a.win()
    a.disk.die()
    assert isinstance(b.observe(), Seen)
    b.win(over=b.seen())
    assert "life" not in document(share)
    assert grant.fence + 1 == document(share)["fence"]
    b.disk.die()
    assert isinstance(c.observe(), Seen)


def test_share_mounted_over_the_directory_disables_detection(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    b.disk.mount_table += f"server:/x {share.root} nfs4 rw 0 0\n"
    a.disk.die()
    assert isinstance(b.observe(), Seen)


@pytest.mark.parametrize(
    "change",
    [
        {"file": "../../leases/cluster%2Fleader.lock"},
        {"file": ""},
        {"inode": "1:2:3"},
        {"kernel": "x"},
        {"kernel": ""},
        {"file": "0123456789ab"},
    ],
    ids=str,
)
def test_reference_to_another_file_proves_nothing(share: Any, change: dict[str, str]) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    a.disk.die()
    rewrite(share, **change)
    assert isinstance(b.observe(), Seen)


@pytest.mark.parametrize("value", [None, 7, [], {}, {"file": 1, "kernel": 2, "inode": 3}, {"file": "ab"}], ids=str)
def test_malformed_lock_reference_is_ignored(share: Any, value: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    a.disk.die()
    found = document(share)
    found["life"] = value
    share.lease.write_text(json.dumps(found))
    assert b.seen().record.fence == grant.fence


def test_restored_lease_is_not_released_after_a_newer_term_was_seen(share: Any) -> None:
    a, b, c = share.mortal("a"), share.mortal("b"), share.mortal("c")
    a.win()
    old, sign = share.lease.read_bytes(), life(share)
    sign.with_name("copy").hardlink_to(sign)
    a.disk.die()
    assert isinstance(b.observe(), Vacant)
    grant = b.win()
    c.seen()
    share.lease.write_bytes(old)
    sign.with_name("copy").rename(sign)
    assert isinstance(c.observe(), Seen)
    assert isinstance(b.observe(), Seen)
    assert share.lease.read_bytes() == old
    assert grant.fence > document(share)["fence"]


@pytest.mark.parametrize("step", range(1, 40))
@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES, errno.ENOSPC, errno.ESTALE])
def test_detection_is_retried_after_an_error(share: Any, fail_at: Any, step: int, code: int) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    a.disk.die()
    fail_at(b.disk, step, code)
    with contextlib.suppress(StoreUnavailable):
        b.observe()
    b.disk.before = lambda n, name: None
    assert b.observe() == Vacant(grant.fence)
    assert share.list_temporary_files() == []


# -- this process's lock


def test_renewal_drops_a_lock_whose_descriptor_was_closed(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    grant = a.win()
    ((_, fd),) = share.server.owners.values()
    a.disk.close(fd)
    answer = a.renew(grant)
    assert isinstance(answer, Held)
    assert "life" not in document(share)
    assert isinstance(b.observe(), Seen)
    # The descriptor number may have been reused, so it must not be closed.
    other = os.open(os.devnull, os.O_RDONLY)
    a.retire()
    os.fstat(other)
    os.close(other)


def test_a_release_and_the_end_of_the_election_leave_no_file_behind(share: Any) -> None:
    a = share.mortal("a")
    grant = a.win()
    a.release(grant)
    a.retire()
    assert share.list_process_locks() == []
    assert share.server.owners == {}
    a.retire()


def test_lock_named_by_the_lease_outlives_its_election(share: Any) -> None:
    """After a failed release, the lease remains and its process is alive."""
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    a.retire()
    a.store = a.fresh_store()
    assert isinstance(b.observe(), Seen)
    a.disk.die()
    assert isinstance(b.observe(), Vacant)


def test_rebuilt_election_has_its_own_lock(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.release(a.win())
    (first,) = share.list_process_locks()
    a.store, old = a.fresh_store(), a.store
    a.win()
    assert first in share.list_process_locks()
    a.store, new = old, a.store
    a.retire()
    a.store = new
    assert share.list_process_locks() == [document(share)["life"]["file"]]
    assert isinstance(b.observe(), Seen)


def test_new_term_has_a_new_lock_after_a_directory_swap(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.release(a.win())
    swap_directory(share, lambda away: shutil.copytree(away, share.root))
    grant = a.win()
    assert isinstance(b.observe(), Seen)
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)


def test_lease_is_acquired_even_if_the_lock_cannot_be_created(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    place = share.root / "default" / "life"
    place.parent.mkdir(parents=True)
    place.write_text("in the way")
    a.win()
    assert "life" not in document(share)
    assert isinstance(b.observe(), Seen)


def test_cleanup_keeps_live_and_referenced_locks(share: Any) -> None:
    nodes = [share.mortal(f"n{number}") for number in range(6)]
    grant = nodes[0].win()
    for node in nodes[1:]:
        node.acquire()
    assert len(share.list_process_locks()) == 6
    for node in nodes[1:5]:
        node.disk.die()
    late = share.mortal("late")
    late.acquire()
    assert len(share.list_process_locks()) == 3
    assert isinstance(nodes[0].renew(grant), Held)
    nodes[0].disk.die()
    later = share.mortal("later")
    later.acquire()
    assert document(share)["life"]["file"] in share.list_process_locks()
    assert later.observe() == Vacant(grant.fence)


def test_cleanup_ignores_unknown_files(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    place = share.root / "default" / "life" / "cluster%2Fleader"
    (place / "0123456789ab").mkdir(parents=True)
    (place / "notes").write_text("mine")
    os.mkfifo(place / "0123456789ac")
    grant = a.win()
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)
    assert share.list_process_locks() == ["0123456789ab", "notes"]


def test_repeatedly_emptied_directory_leaks_no_descriptors(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.release(a.win())
    before = len(a.disk.fds)
    for _ in range(10):
        life(share).unlink()
        a.release(a.win())
        assert len(a.disk.fds) <= before + REPLACED_KEPT_OPEN
    a.retire()
    assert a.disk.fds == set()
    grant = a.win()
    assert isinstance(b.observe(), Seen)
    a.disk.die()
    assert b.observe() == Vacant(grant.fence)


def test_partly_written_lock_file_is_not_used(share: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    write = a.disk.write

    def short(fd: int, data: bytes) -> int:
        return int(write(fd, data if b"{" in data else data[:3]))

    monkeypatch.setattr(a.disk, "write", short)
    a.win()
    assert "life" not in document(share)
    assert share.list_process_locks() == []
    assert isinstance(b.observe(), Seen)


def test_cleanup_continues_past_files_that_cannot_be_removed(share: Any) -> None:
    place = share.root / "default" / "life" / "cluster%2Fleader"
    place.mkdir(parents=True)
    for number in range(60):
        (place / f"{number:012x}").mkdir()
    for number in range(60):
        (place / f"f{number:011x}").write_text("dead")
    for number in range(12):
        node = share.mortal(f"n{number}")
        node.release(node.win())
        node.retire()
    assert [name for name in share.list_process_locks() if name.startswith("f")] == []


def test_pipe_in_place_of_a_lock_file_does_not_block(share: Any) -> None:
    a, b = share.mortal("a"), share.mortal("b")
    a.win()
    path = life(share)
    path.unlink()
    os.mkfifo(path)
    assert isinstance(b.observe(), Seen)


def test_cleanup_during_lock_creation_is_harmless(share: Any) -> None:
    """Run a cleanup at each call of the creation. The result is a valid lock or none."""
    for step in range(1, 25):
        a, b = share.mortal("a"), share.mortal("b")
        start = len(a.disk.calls)

        def between(n: int, name: str, start: int = start, step: int = step, b: Any = b) -> None:
            if n == start + step:
                b.acquire()

        a.disk.before = between
        answer = a.acquire()
        c = share.mortal("c")
        observed = c.seen()
        holder = a if observed.record.holder == a.me else b
        assert isinstance(c.observe(), Seen)
        holder.disk.die()
        after = c.observe()
        if "life" in document(share):
            assert isinstance(after, Seen) == (document(share)["life"]["file"] not in share.list_process_locks())
        assert isinstance(answer, Held | Seen)
        a.disk.before = lambda n, name: None
        for node in (a, b):
            if not node.disk.dead:
                node.disk.die()
        share.lease.unlink()


@pytest.mark.parametrize("effective", [False, True], ids=["before", "after"])
def test_death_during_acquire_neither_blocks_nor_leaks_files(
    make_share: Any, die_at: Any, died: Any, effective: bool
) -> None:
    step = 0
    while True:
        step += 1
        share = make_share()
        a, b = share.mortal("a"), share.mortal("b")
        die_at(a.disk, step, effective)
        try:
            a.win()
        except died:
            pass
        else:
            break
        answer = b.observe()
        # If the dead process wrote the lease, its lock is valid, so the first read releases the lease.
        assert isinstance(answer, Vacant)
        b.win()
        assert share.list_process_locks() == [document(share)["life"]["file"]]
    assert step > 20


class Scenario:
    """Three nodes under random events. Observing must never release a live node's lease."""

    def __init__(self, share: Any, seed: int) -> None:
        self.share, self.rng = share, random.Random(seed)
        self.nodes: dict[str, Any] = {}
        self.grants: dict[str, Any] = {}
        self.count = 0
        for name in "abc":
            self.begin(name)

    def begin(self, name: str) -> None:
        """Start a process with a new token."""
        self.count += 1
        node = self.share.mortal(name)
        node.host.ids = type(node.host.ids)(f"{name}-{self.count}")
        node.me = type(node.me)(name, node.host.ids.token())
        node.store = node.fresh_store()
        self.nodes[name] = node
        self.grants.pop(name, None)

    def happen(self) -> None:
        name = self.rng.choice(sorted(self.nodes))
        events = {"look": 14, "win": 8, "take": 3, "renew": 6, "release": 3, "rebuild": 2, "die": 4, "swap": 1}
        (event,) = self.rng.choices(list(events), list(events.values()))
        getattr(self, event)(name, self.nodes[name])

    def look(self, name: str, node: Any) -> None:
        before = document(self.share) if self.share.lease.exists() else {"expiresAt": 0}
        if isinstance(node.observe(), Vacant) and before["expiresAt"]:
            assert before["holder"] not in {str(one.me) for one in self.nodes.values()}

    def win(self, name: str, node: Any) -> None:
        self.keep(name, node.acquire())

    def take(self, name: str, node: Any) -> None:
        """Take over as if the ttl had passed."""
        observed = node.observe()
        if isinstance(observed, Seen):
            self.keep(name, node.acquire(over=observed))

    def renew(self, name: str, node: Any) -> None:
        if name in self.grants:
            self.keep(name, node.renew(self.grants.pop(name)))

    def keep(self, name: str, answer: Any) -> None:
        if isinstance(answer, Held):
            self.grants[name] = answer.grant

    def release(self, name: str, node: Any) -> None:
        if name in self.grants:
            node.release(self.grants.pop(name))

    def rebuild(self, name: str, node: Any) -> None:
        node.retire()
        node.store = node.fresh_store()
        self.grants.pop(name, None)

    def die(self, name: str, node: Any) -> None:
        node.disk.die()
        self.begin(name)

    def swap(self, name: str, node: Any) -> None:
        """Replace the directory with a copy."""
        self.count += 1
        away = self.share.root.with_name(f"{self.share.root.name}-away-{self.count}")
        os.rename(self.share.root, away)
        shutil.copytree(away, self.share.root)

    def end(self) -> None:
        """Check that the next holder's death is still detected."""
        for name, node in list(self.nodes.items()):
            self.die(name, node)
        a, b = self.nodes["a"], self.nodes["b"]
        if isinstance(a.observe(), Seen):
            self.take("a", a)
        else:
            self.win("a", a)
        fence = self.grants["a"].fence
        assert isinstance(b.observe(), Seen)
        self.die("a", a)
        assert b.observe() == Vacant(fence)


@pytest.mark.parametrize("seed", range(25))
def test_random_events_release_only_leases_of_dead_processes(make_share: Any, seed: int) -> None:
    share = make_share()
    share.root.mkdir()
    scenario = Scenario(share, seed)
    for _ in range(150):
        scenario.happen()
    scenario.end()
