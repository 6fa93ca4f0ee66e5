"""The claim log under faults: at every single call of an append the process fails, dies, or loses its lock."""

import contextlib
import errno
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cronstable.api import Fenced, Full, Held, Seen, StoreUnavailable, Taken, Won
from cronstable.system.files import SystemFiles

MAX_CALLS = 80
RECORD = b'{"n":"mine"}'
OTHER = b'{"n":"theirs"}'


class Case:
    """Node ``a`` leads and is about to append record 2. Node ``b`` follows."""

    def __init__(self, share: Any, run: Callable[[Any], Any]) -> None:
        self.share, self.run = share, run
        self.a, self.b = share.node("a"), share.node("b")
        self.grant = self.a.win()
        assert isinstance(self.append(b"first", 1), Won)
        self.b.observe()
        self.start = len(self.a.disk.calls)

    def append(self, data: bytes = RECORD, number: int = 2) -> Any:
        return self.run(self.a.store.append(self.grant, number, data))

    def stored(self) -> bytes | None:
        found: bytes | None = self.run(self.b.store.read(2))
        return found

    def was_injected(self, step: int) -> bool:
        return len(self.a.disk.calls) >= self.start + step

    def succeed(self) -> Any:
        """Let ``b`` take over the lease."""
        stored = self.b.observe()
        answer = self.b.acquire(over=stored if isinstance(stored, Seen) else None)
        assert isinstance(answer, Held)
        return answer.grant

    def names(self) -> list[str]:
        return sorted(os.listdir(self.a.layout.claims))


def test_failed_call_leaves_a_whole_record_or_none_and_reports_correctly(
    make_share: Callable[[], Any], fail_at: Any, errnos: tuple[int, ...], run: Any
) -> None:
    for code in (*errnos, errno.EDQUOT):
        for step in range(1, MAX_CALLS):
            case = Case(make_share(), run)
            fail_at(case.a.disk, step, code)
            answer: Any = None
            ambiguous = False
            try:
                answer = case.append()
            except StoreUnavailable as error:
                ambiguous = error.ambiguous
            was_injected = case.was_injected(step)
            case.a.disk.before = lambda n, name: None
            where = f"errno {code} at call {step}, {case.a.disk.calls[case.start :]}: {answer}"
            assert case.stored() in (None, RECORD), where
            if isinstance(answer, Won):
                assert case.stored() == RECORD, where
            elif not ambiguous:
                assert case.stored() is None, where
            # A retry stores the same record, whether or not the first try succeeded.
            again = case.append()
            assert isinstance(again, Won) or again == Taken(RECORD), where
            assert case.names() == ["000000000001", "000000000002", "reserve"], where
            assert case.a.disk.fds == set(), where
            if not was_injected:
                break
        else:
            raise AssertionError("an append makes more calls than this test looks at")


@pytest.mark.parametrize("effective", [False, True], ids=["before the call", "after the call"])
def test_a_process_that_dies_at_any_call_leaves_a_whole_record_or_none_and_its_successor_goes_on(
    make_share: Callable[[], Any], die_at: Any, died: type[BaseException], run: Any, effective: bool
) -> None:
    seen = set()
    for step in range(1, MAX_CALLS):
        case = Case(make_share(), run)
        die_at(case.a.disk, step, effective)
        try:
            case.append()
        except died:
            pass
        else:
            assert not case.was_injected(step)
            break
        landed = case.stored()
        assert landed in (None, RECORD)
        seen.add(landed)
        grant = case.succeed()
        answer = run(case.b.store.append(grant, 2, OTHER))
        assert answer == (Taken(RECORD) if landed else Won(answer.at if isinstance(answer, Won) else None))
        assert isinstance(run(case.b.store.append(grant, 3, OTHER)), Won)
        assert run(case.b.store.span()).last == 3
    else:
        raise AssertionError("an append makes more calls than this test looks at")
    assert seen == {None, RECORD}


def test_takeover_at_any_call_never_duplicates_a_number(make_share: Callable[[], Any], run: Any) -> None:
    """The server forgets the lock; another node takes over and appends in the middle of our append."""
    outcomes = set()
    for step in range(1, MAX_CALLS):
        case = Case(make_share(), run)
        fired: list[Any] = []

        def inject_fault(n: int, name: str, case: Case = case, fired: list[Any] = fired, step: int = step) -> None:
            if n == case.start + step and not fired:
                fired.append(None)
                case.share.server.forget()
                grant = case.succeed()
                fired[0] = run(case.b.store.append(grant, 2, OTHER))

        case.a.disk.before = inject_fault
        answer: Any = None
        try:
            answer = case.append()
        except StoreUnavailable as error:
            answer = error
        if not fired:
            break
        theirs = fired[0]
        assert not (isinstance(answer, Won) and isinstance(theirs, Won)), f"call {step}: both won"
        assert case.stored() == (OTHER if isinstance(theirs, Won) else RECORD)
        if not isinstance(theirs, Won):
            # The old holder's record came first and the new holder sees it. The old holder must not start the run.
            assert theirs == Taken(RECORD)
            assert not isinstance(answer, Won) or case.append() in (Fenced(), Taken(RECORD))
        outcomes.add(type(theirs))
    else:
        raise AssertionError("an append makes more calls than this test looks at")
    assert outcomes == {Won, Taken}


def test_full_disk_returns_full_and_recovers(share: Any, fail_at: Any, run: Any) -> None:
    case = Case(share, run)
    writes = [n for n, name in enumerate(case.a.disk.calls) if name == "write"]
    assert writes
    case.a.disk.before = lambda n, name: _no_room() if name == "write" else None
    assert case.append() == Full(detail=f"No space left on device; free space in {case.a.layout.root}")
    assert case.stored() is None
    case.a.disk.before = lambda n, name: None
    assert isinstance(case.append(), Won)


def test_full_disk_does_not_hide_an_existing_record(share: Any, run: Any) -> None:
    case = Case(share, run)
    assert isinstance(case.append(), Won)
    case.a.disk.before = lambda n, name: _no_room() if name == "write" else None
    before = len(case.a.disk.calls)
    assert isinstance(case.append(), Won)
    assert case.stored() == RECORD
    # The earlier try was not acknowledged, so its name may not be durable yet.
    assert "fsync" in case.a.disk.calls[before:]


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_a_directory_that_cannot_grow_is_full(share: Any, run: Any, code: int) -> None:
    def refuse(n: int, name: str) -> None:
        if name == "link":
            raise OSError(code, os.strerror(code))

    case = Case(share, run)
    case.a.disk.before = refuse
    assert os.strerror(code) in case.append().detail


def test_a_disk_that_the_log_has_filled_keeps_a_leader_and_can_be_trimmed(share: Any, run: Any) -> None:
    def write(fd: int, data: bytes) -> int:
        blocks = sum(-(-path.stat().st_size // 4096) for path in share.root.rglob("*") if path.is_file())
        if blocks + -(-len(data) // 4096) > 20:
            _no_room()
        return os.write(fd, data)

    def fill(node: Any, grant: Any) -> int:
        number = run(node.store.span()).last + 1
        while isinstance(answer := run(node.store.append(grant, number, RECORD)), Won):
            number += 1
        assert isinstance(answer, Full)
        return number

    case = Case(share, run)
    case.a.disk.real.write = case.b.disk.real.write = write
    end = fill(case.a, case.grant)
    for _ in range(3):
        grant = case.grant = case.a.renew(case.grant).grant
        assert fill(case.a, grant) == end, "records must not use up the reserve"
    grant = case.succeed()
    assert fill(case.b, grant) == end
    run(case.b.store.trim(grant, end - 1))
    assert fill(case.b, grant) > end + 5


def test_an_append_leaves_no_gap_in_a_share_that_went_back(share: Any, run: Any) -> None:
    case = Case(share, run)
    assert isinstance(case.append(), Won)
    os.unlink(os.path.join(case.a.layout.claims, "000000000002"))
    assert case.append(OTHER, 3) == Fenced()
    # A name that cannot be opened still ends the log.
    os.symlink("absent", os.path.join(case.a.layout.claims, "000000000002"))
    assert isinstance(case.append(OTHER, 3), Won)


def _no_room() -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_a_mount_without_hard_links_keeps_no_claims(share: Any, run: Any) -> None:
    case = Case(share, run)

    def refuse(n: int, name: str) -> None:
        if name == "link":
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    case.a.disk.before = refuse
    with pytest.raises(StoreUnavailable, match="not supported"):
        case.append()
    assert case.stored() is None


def test_the_number_of_files_stays_bounded(share: Any, run: Any) -> None:
    case = Case(share, run)
    for number in range(2, 700):
        assert isinstance(case.append(b"record %d" % number, number), Won)
        if number % 100 == 0:
            run(case.a.store.trim(case.grant, number - 50))
    assert len(case.names()) < 160
    assert run(case.b.store.span()).first == 550
    assert case.append(OTHER, 3) == Taken(b"")


def test_fully_trimmed_log_keeps_its_numbering(share: Any, run: Any) -> None:
    case = Case(share, run)
    for number in range(2, 10):
        case.append(b"x", number)
    run(case.a.store.trim(case.grant, 6))
    for name in case.names():
        if name != "low":
            os.unlink(os.path.join(case.a.layout.claims, name))
    span = run(case.b.store.span())
    assert (span.first, span.last) == (6, 5)
    assert case.append(OTHER, 1) == Taken(b"")


def test_store_reports_the_file_servers_time(share: Any, run: Any) -> None:
    case = Case(share, run)
    case.a.disk.skew = 3600.0
    at = run(case.a.store.span()).at
    case.a.disk.skew = 0.0
    assert at - run(case.a.store.span()).at == pytest.approx(3600, abs=60)


def test_a_damaged_low_mark_stops_the_claims(share: Any, run: Any) -> None:
    case = Case(share, run)
    with open(os.path.join(case.a.layout.claims, "low"), "wb") as file:
        file.write(b"garbage")
    with pytest.raises(StoreUnavailable, match="damaged"):
        case.append()


def test_restored_records_below_the_low_mark_do_not_reset_the_numbering(share: Any, run: Any) -> None:
    case = Case(share, run)
    with open(os.path.join(case.a.layout.claims, "low"), "wb") as file:
        file.write(b"500\n")
    span = run(case.a.store.span())
    assert (span.first, span.last) == (500, 499)
    assert case.append(OTHER, 499) == Taken(b"")
    assert isinstance(case.append(OTHER, 500), Won)


def test_a_directory_in_the_place_of_a_record_is_a_damaged_record(share: Any, run: Any) -> None:
    case = Case(share, run)
    os.mkdir(os.path.join(case.a.layout.claims, "000000000002"))
    assert case.append() == Taken(b"")
    assert run(case.b.store.span()).last == 2
    assert case.stored() == b""


@pytest.mark.parametrize("kind", ["pipe", "pipe with a writer", "socket", "loop"])
def test_special_files_do_not_block_reads(share: Any, run: Any, tmp_path: Path, kind: str) -> None:
    case = Case(share, run)
    with contextlib.ExitStack() as stack:
        record, stray = (os.path.join(case.a.layout.claims, name) for name in ("000000000002", "1000"))
        for path in (record, stray, os.path.join(case.a.layout.entries, "0123456789ab")):
            if kind == "loop":
                os.symlink(path, path)
            elif kind == "socket":
                bound = stack.enter_context(socket.socket(socket.AF_UNIX))
                short = os.open(os.path.dirname(path), os.O_RDONLY)
                stack.callback(os.close, short)
                bound.bind(f"/proc/self/fd/{short}/{os.path.basename(path)}")
            else:
                os.mkfifo(path)
            if kind == "pipe with a writer":
                stack.callback(os.close, os.open(path, os.O_RDWR))
        assert case.append() == Taken(b"")
        assert run(case.b.store.span()).last == 2
        assert case.stored() == b""
        assert list(run(case.b.store.entries())) == []
        assert len(case.b.host.logged("1000 is not a record of the claim log")) == 1


class DelegatedFileSystem(SystemFiles):
    """A file system whose files are delegated to NFS clients, so a non-blocking open fails."""

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if flags & os.O_NONBLOCK:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK), path)
        return super().open(path, flags, mode)


def test_read_waits_for_a_delegated_file(share: Any, run: Any) -> None:
    case = Case(share, run)
    case.b.disk.real = DelegatedFileSystem()
    assert isinstance(case.append(), Won)
    assert case.stored() == RECORD


class DenyingFileSystem(SystemFiles):
    """A file system that denies access to the given names."""

    def __init__(self, *names: str) -> None:
        super().__init__()
        self.names = names

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if os.path.basename(path) in self.names:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
        return super().open(path, flags, mode)


@pytest.mark.parametrize("name", ["1st-of-may.txt", "1000"])
def test_a_file_that_cannot_be_read_stops_the_claims_only_when_its_name_is_a_number(
    share: Any, run: Any, name: str
) -> None:
    case = Case(share, run)
    Path(case.a.layout.claims, name).touch()
    case.b.disk.real = DenyingFileSystem(name)
    if name == "1000":
        with pytest.raises(StoreUnavailable, match="Permission denied"):
            run(case.b.store.span())
        return
    assert [run(case.b.store.span()).last for _ in range(3)] == [1, 1, 1]
    assert len(case.b.host.logged("1st-of-may.txt cannot be read")) == 1


@pytest.mark.parametrize("name", ["README", "0123456789ab"])
def test_unreadable_entry_is_an_error_only_if_named_like_a_process_token(share: Any, run: Any, name: str) -> None:
    case = Case(share, run)
    run(case.a.store.put_entry(b"mine"))
    Path(case.a.layout.entries, name).touch()
    case.b.disk.real = DenyingFileSystem(name)
    if name == "README":
        assert list(run(case.b.store.entries())) == [b"mine"]
        assert len(case.b.host.logged("README cannot be read")) == 1
        return
    with pytest.raises(StoreUnavailable, match="Permission denied"):
        run(case.b.store.entries())


def test_files_with_other_names_are_not_records(share: Any, run: Any) -> None:
    case = Case(share, run)
    for name in ("\u00b2" * 12, "\u0661" * 12, "00000000001x", ".nfs00000001", "1000", "7.tmp"):
        with open(os.path.join(case.a.layout.claims, name), "wb"):
            pass
    assert run(case.b.store.span()).last == 1
    assert len(case.b.host.logged("1000 is not a record of the claim log")) == 1
    assert case.b.host.logged("7.tmp") == []


@pytest.mark.parametrize("name", ["1000", "0000000000002"])
def test_a_file_that_may_be_a_record_of_a_newer_version_stops_the_claims(share: Any, run: Any, name: str) -> None:
    case = Case(share, run)
    with open(os.path.join(case.a.layout.claims, name), "wb") as file:
        file.write(b'{"v":7,"claims":[]}')
    with pytest.raises(StoreUnavailable, match="may be a record of the claim log"):
        run(case.b.store.span())


def test_a_log_among_too_many_foreign_files_stops_the_claims(share: Any, run: Any) -> None:
    case = Case(share, run)
    for number in range(30):
        with open(os.path.join(case.a.layout.claims, f"7{number}"), "wb"):
            pass
    with pytest.raises(StoreUnavailable, match="too many files here are not records"):
        run(case.b.store.span())


def test_directory_among_the_entries_is_ignored(share: Any, run: Any) -> None:
    case = Case(share, run)
    os.mkdir(os.path.join(case.a.layout.entries, "junk"))
    run(case.a.store.put_entry(b"mine"))
    assert list(run(case.b.store.entries())) == [b"mine"]


def test_entry_age_uses_the_file_servers_clock(share: Any, run: Any) -> None:
    case = Case(share, run)
    run(case.b.store.put_entry(b"theirs"))
    run(case.a.store.put_entry(b"mine"))
    case.a.clock.wall += 10 * 86_400
    run(case.a.store.put_entry(b"mine again"))
    assert sorted(run(case.b.store.entries())) == [b"mine again", b"theirs"]
    (dead,) = (n for n in os.listdir(case.a.layout.entries) if _content(case, n) == b"theirs")
    os.utime(os.path.join(case.a.layout.entries, dead), (1, 1))
    run(case.a.store.put_entry(b"mine"))
    assert list(run(case.b.store.entries())) == [b"mine"]


def _content(case: Case, name: str) -> bytes:
    with open(os.path.join(case.a.layout.entries, name), "rb") as file:
        return file.read()
