"""``cronstable state`` against real filesystem stores."""

import json
import logging
import os
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import anyio
import pytest
from click.testing import CliRunner, Result

from cronstable.api import ConfiguredStore, Held, Holder, StateStore
from cronstable_daemon.cli.state import commands as command
from cronstable_daemon.cli.state.copy import Prefix
from cronstable_daemon.engine.state.rules.records import encode
from cronstable_daemon.engine.state.rules.retention import MANIFEST_INTERVAL, Manifest
from tests.state_items import make_item, read_backup, write_backup

pytestmark = pytest.mark.integration
DAY = 86_400.0


class StoreDirectory:
    """A configuration with a store in a directory of its own."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.root = directory / "state" / "default"
        self.configured: ConfiguredStore | None = None
        self.config = directory / "c.yaml"
        self.config.write_text(f"state:\n  path: {directory / 'state'}\n")

    def do[T](self, work: Callable[[StateStore], Coroutine[Any, Any, T]]) -> T:
        """Work on the store as a daemon would."""

        configured = self.configured = self.configured or ConfiguredStore(self.config)

        async def main() -> T:
            async with configured.open(logging.getLogger()) as (store, _):
                return await work(store)

        return anyio.run(main)

    def fill(self, jobs: int = 3) -> None:
        async def work(store: StateStore) -> None:
            for job in range(jobs):
                for number in range(4):
                    await store.append(f"runs/Job {job}", encode({"n": number, "finishedAt": 5.0}))
            await store.append("logs/é", encode({"text": "\N{SNOWMAN}"}))
            await store.put("pauses", encode({"a": 1}), None)

        self.do(work)

    def contents(self) -> dict[tuple[str, str], list[bytes]]:
        async def work(store: StateStore) -> dict[tuple[str, str], list[bytes]]:
            found = {("s", n): [r.data for r in await store.read(n)] for n in await store.streams()}
            for name in await store.documents():
                document = await store.get(name)
                assert document is not None
                found["d", name] = [document.data]
            return found

        return self.do(work)


@pytest.fixture
def place(tmp_path: Path) -> StoreDirectory:
    return StoreDirectory(tmp_path / "one")


@pytest.fixture
def other(tmp_path: Path) -> StoreDirectory:
    return StoreDirectory(tmp_path / "two")


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(command.state_command, [str(argument) for argument in arguments])


def test_a_subcommand_is_required_and_each_has_help() -> None:
    assert run().exit_code == 2
    assert run("nothing").exit_code == 2
    assert run("migrate").exit_code == 2
    assert "Daemons may keep running" in " ".join(run("--help").output.split())
    for name in command.state_command.commands:
        assert run(name, "--help").exit_code == 0


def test_a_configuration_without_a_store_is_refused_with_a_hint(tmp_path: Path) -> None:
    config = tmp_path / "c.yaml"
    for text, expected in (
        ("jobs: []\n", "no state section"),
        ("state: {backend: memory}\n", "exists only inside its daemon"),
        ("state: {path: ' '}\n", "cannot be used"),
        ("state: {path: /dev/null/x}\n", "the store cannot be used: open: Not a directory: /dev/null/x"),
    ):
        config.write_text(text)
        result = run("info", "-c", config)
        assert (result.exit_code, expected in result.output) == (1, True), result.output


def test_info_shows_the_backend_and_contents(place: StoreDirectory) -> None:
    place.fill()
    result = run("info", "-c", place.config)
    assert result.exit_code == 0
    assert f"filesystem at {place.root} (of this machine)" in result.output
    printed = json.loads(run("info", "--json", "-c", place.config).output)
    assert printed["streams"] == {"logs": 1, "runs": 3}
    assert printed["documents"] == 1


def test_check_finds_each_planted_damage_and_repair_puts_it_aside(place: StoreDirectory) -> None:
    place.fill()
    assert run("check", "-c", place.config).output == "no damage\n"

    async def work(store: StateStore) -> None:
        await store.append("runs/new", b'{"schemaVersion":"v9","data":{}}')
        await store.append("runs/new", b"{")
        await store.append("runs/new", b"{}")
        await store.append("runs/new", encode({"fine": True}))
        held = await store.lease("slots/a").acquire(Holder("a", "a"), 30.0, nonce="n")
        assert isinstance(held, Held)
        await store.append("slots/a", encode({"fence": held.grant.fence + 5}))

    place.do(work)
    torn = next((place.root / "records").glob("runs*ob%200/*1.json"))
    torn.write_bytes(torn.read_bytes()[:9])
    (place.root / "foreign.txt").write_text("?")
    half = place.root / "tmp" / "x.tmp"
    half.write_bytes(b"half")
    hour_ago = time.time() - 3600
    os.utime(half, (hour_ago, hour_ago))
    printed = json.loads(run("check", "--json", "-c", place.config).output)
    text = json.dumps(printed)
    for what in ("runs/new", "'v9'", "not JSON", "no schemaVersion", "Job 0", "foreign.txt", "x.tmp", "its fence is"):
        assert what in text, what
    assert (len(printed["damage"]), printed["left"]) == (7, 7)
    assert torn.exists()
    result = run("check", "--repair", "-c", place.config)
    assert "7 found, 1 left" in result.output
    assert result.exit_code == 1, "the fence cannot be put right"
    again = run("check", "-c", place.config)
    assert again.output.startswith("DAMAGED  lease 'slots/a'")
    assert place.contents()["s", "runs/new"] == [encode({"fine": True})]


def test_gc_deletes_only_streams_of_removed_jobs(place: StoreDirectory) -> None:
    now = time.time()

    async def work(store: StateStore) -> None:
        for number in range(32, -1, -1):
            manifest = Manifest("a", "id", frozenset({"kept"}), now - number * MANIFEST_INTERVAL)
            await store.append("manifests/a", encode(manifest.encode()))
        for job, at in (("kept", 1.0), ("gone", 1.0), ("fresh", now)):
            await store.append(f"runs/{job}", encode({"finishedAt": at}))

    assert "nothing can be deleted yet" in run("gc", "-c", place.config).output
    place.do(work)
    result = run("gc", "--dry-run", "-c", place.config)
    assert (result.exit_code, result.output) == (0, "would go  runs/gone\n1 stream would go\n")
    assert ("s", "runs/gone") in place.contents()
    assert run("gc", "-c", place.config).output == "dropped  runs/gone\n1 stream dropped\n"
    assert sorted(place.contents()) == [("s", "manifests/a"), ("s", "runs/fresh"), ("s", "runs/kept")]
    place.config.write_text(place.config.read_text() + "  gcGraceSeconds: 0\n")
    assert "garbage collection is turned off" in run("gc", "-c", place.config).output


def test_gc_deletes_the_streams_and_documents_of_a_former_node(place: StoreDirectory) -> None:
    now = time.time()

    async def work(store: StateStore) -> None:
        for node, number in (("old", 99), *(("a", number) for number in range(32, -1, -1))):
            manifest = Manifest(node, "id", frozenset(), now - number * MANIFEST_INTERVAL)
            await store.append(f"manifests/{node}", encode(manifest.encode()))
        await store.append("catchup/gone/old", encode({"at": 1.0}))
        await store.put("fleet/answers/old/0", encode({"at": 1.0}), None)

    place.do(work)
    planned = run("gc", "--dry-run", "-c", place.config).output
    assert planned.endswith("2 streams and 1 document would go\n")
    assert run("gc", "-c", place.config).output == planned.replace("would go", "dropped")
    assert list(place.contents()) == [("s", "manifests/a")]


def test_a_backup_restores_completely_into_another_store(
    place: StoreDirectory, other: StoreDirectory, tmp_path: Path
) -> None:
    place.fill()
    place.do(lambda store: store.append("blobs/x", b"\xff\0"))
    file = tmp_path / "b.jsonl"
    result = run("backup", "-c", place.config, file)
    assert result.exit_code == 0, result.output
    assert "5 streams and 1 document, read back and verified" in result.output
    assert oct(file.stat().st_mode & 0o777) == "0o600"
    assert run("backup", "-c", place.config, file).exit_code == 1
    assert run("backup", "--force", "-c", place.config, file).exit_code == 0
    result = run("restore", "-c", other.config, file)
    assert result.exit_code == 0, result.output
    assert "and verified" in result.output
    assert other.contents() == place.contents()
    again = run("restore", "-c", other.config, file)
    assert "0 records written, 15 were there" in again.output


@pytest.mark.parametrize(("stopped_at", "mark"), [(None, {"isCopy": True}), (9, {})])
@pytest.mark.parametrize("command", ["restore", "migrate"])
def test_a_copy_is_marked_unless_its_leader_has_stopped(place, other, tmp_path, command, stopped_at, mark):
    stamp, leader = {"count": 3, "at": 5}, {"daemon": "a", "since": 1, "stoppedAt": stopped_at}
    place.do(lambda store: store.put("roster/stamp", encode(stamp), None))
    place.do(lambda store: store.put("roster/leader", encode(leader), None))
    first, second = tmp_path / "first", tmp_path / "second"
    run("backup", "-c", place.config, first)
    arguments = {"restore": [other.config, first], "migrate": [place.config, "--to", other.config]}[command]
    for written in (2, 0):
        result = run(command, "-c", *arguments)
        assert (result.exit_code, f"{written} records written" in result.output) == (0, True), result.output
    assert other.contents()["d", "roster/stamp"] == [encode(stamp | mark)]
    run("backup", "-c", other.config, second)
    assert second.read_bytes() == first.read_bytes()


def test_an_interrupted_backup_resumes_and_drops_deleted_items(
    place: StoreDirectory, other: StoreDirectory, tmp_path: Path
) -> None:
    place.fill()
    file = tmp_path / "b.jsonl"
    assert run("backup", "-c", place.config, file).exit_code == 0
    lines = file.read_bytes().splitlines(keepends=True)
    write_backup(tmp_path / "extra", {("stream", "runs/dropped"): [b"x"]})
    extra = (tmp_path / "extra").read_bytes().splitlines(keepends=True)[1]
    for cut in range(0, len(lines), 3):
        partial = Path(f"{file}.partial")
        partial.write_bytes(b"".join([*lines[:1], extra, *lines[1:cut]])[:-3] if cut else b"")
        file.unlink()
        assert run("backup", "-c", place.config, file).exit_code == 0
        assert not partial.exists()
    assert run("restore", "-c", other.config, file).exit_code == 0
    assert other.contents() == place.contents()


def test_a_damaged_or_unfinished_archive_is_refused_before_anything_is_written(
    place: StoreDirectory, other: StoreDirectory, tmp_path: Path
) -> None:
    place.fill()
    file = tmp_path / "b.jsonl"
    assert run("backup", "-c", place.config, file).exit_code == 0
    whole = file.read_bytes()
    lines = whole.splitlines(keepends=True)
    for broken, expected in (
        (b"".join(lines[:-1]), "the end is missing"),
        (whole[:-5], "line 7: it was cut off"),
        (whole.replace(b"finishedAt", b"finishedat", 1), "line 3: the stream 'runs/Job 0' does not match its checksum"),
        (b"".join([*lines[:2], *lines[3:]]), "the end marker does not match the contents"),
        (whole + lines[1], "unexpected data after the end marker"),
        (lines[0] + b'{"stream": "a", "data": [1]}\n', "line 2: invalid entry"),
        (lines[0] + b'{"stream": "a", "data": [{"base64": "!"}]}\n', "line 2: invalid entry"),
        (lines[0] + b'{"data": []}\n', "line 2: neither a stream nor a document"),
        (lines[0] + b"{\n", "line 2: invalid JSON"),
        (b"[]\n" + whole, "line 1"),
        (b"", "line 1"),
    ):
        file.write_bytes(broken)
        result = run("restore", "-c", other.config, file)
        assert (result.exit_code, expected in result.output) == (1, True), result.output
    assert other.contents() == {}
    file.with_name("b.jsonl.partial").write_text("my own notes\n")
    result = run("backup", "--force", "-c", place.config, file)
    assert (result.exit_code, "is not that of a supported backup" in result.output) == (1, True)
    assert file.with_name("b.jsonl.partial").read_text() == "my own notes\n"


def test_a_backup_keeps_binary_data_and_surrogates_and_ignores_unknown_keys(tmp_path: Path) -> None:
    file = tmp_path / "b.jsonl"
    contents = {("stream", "runs/\udcff"): [b"\xff\x00", b"", "ä".encode()]}
    write_backup(file, contents)
    file.write_bytes(file.read_bytes().replace(b'{"stream":', b'{"future": 1, "stream":'))
    assert read_backup(file) == contents


def test_restore_into_a_nonempty_store_needs_force(
    place: StoreDirectory, other: StoreDirectory, tmp_path: Path
) -> None:
    place.fill()
    file = tmp_path / "b.jsonl"
    run("backup", "-c", place.config, file)
    other.do(lambda store: store.append("runs/Job 1", b"other"))
    other.do(lambda store: store.append("runs/mine", b"mine"))
    other.do(lambda store: store.put("pauses", b"other", None))
    before = other.contents()
    result = run("restore", "-c", other.config, file)
    assert (result.exit_code, "the store is not empty" in result.output) == (1, True)
    assert other.contents() == before
    assert run("restore", "--force", "-c", other.config, file).exit_code == 0
    assert other.contents() == {**place.contents(), ("s", "runs/mine"): [b"mine"]}


def test_a_restore_that_a_node_disturbs_says_to_stop_the_nodes(
    place: StoreDirectory, other: StoreDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    verify = command.copying.verify

    async def trim_and_verify(copied, store, step):
        await store.trim("runs/Job 1", 0)
        return await verify(copied, store, step)

    place.fill()
    run("backup", "-c", place.config, tmp_path / "b.jsonl")
    monkeypatch.setattr(command.copying, "verify", trim_and_verify)
    result = run("restore", "--force", "-c", other.config, tmp_path / "b.jsonl")
    assert (result.exit_code, "'runs/Job 1'; stop all nodes" in result.output) == (1, True)


def test_migrate_resumes_and_keeps_conflicting_items(place: StoreDirectory, other: StoreDirectory) -> None:
    place.fill()
    other.do(lambda store: store.append("runs/Job 0", encode({"n": 0, "finishedAt": 5.0})))
    other.do(lambda store: store.append("runs/Job 0", encode({"n": 0, "finishedAt": 5.0})))
    result = run("migrate", "-c", place.config, "--to", other.config)
    assert result.exit_code == 0, result.output
    assert "13 records written, 1 were there" in result.output
    moved = other.contents()
    assert moved.pop(("s", "runs/Job 0"))[1:] == place.contents()["s", "runs/Job 0"]
    assert moved == {key: value for key, value in place.contents().items() if key != ("s", "runs/Job 0")}
    again = run("migrate", "-c", place.config, "--to", other.config)
    assert "0 records written, 14 were there" in again.output
    place.do(lambda store: store.append("paused/x", b"1"))
    other.do(lambda store: store.append("paused/x", b"2"))
    result = run("migrate", "-c", place.config, "--to", other.config)
    assert (result.exit_code, "not copied" in result.output) == (1, True)
    assert other.contents()["s", "paused/x"] == [b"2"]
    assert run("migrate", "-c", place.config, "--to", place.config).exit_code == 1


@pytest.mark.parametrize(
    ("source", "target", "rest"),
    [
        ("abc", "", "abc"),
        ("abc", "ab", "c"),
        ("abc", "abc", ""),
        ("abc", "abb", "c"),
        ("aab", "a", "ab"),
        ("aab", "aaa", "b"),
        ("abc", "b", None),
        ("abc", "abcd", None),
        ("", "a", None),
        ("", "", ""),
    ],
)
def test_missing_records_are_found_only_after_a_prefix(source: str, target: str, rest: str | None) -> None:
    prefix = anyio.run(Prefix.read, make_item("stream", "s", [c.encode() for c in target]))
    missing = "".join(c for c in source if not prefix.take(c.encode()))
    assert (missing if prefix.is_matched() else None) == rest
