"""The ``state`` commands hold neither a stream nor a line of the backup in memory."""

import json
import logging
import tracemalloc

import anyio
import pytest
from click.testing import CliRunner

from cronstable.configured_store import ConfiguredStore
from cronstable.system import text_files
from cronstable_daemon.cli.state import json_line
from cronstable_daemon.cli.state.commands import state_command
from cronstable_daemon.engine.state.rules.records import encode
from tests.state_items import read_backup, write_backup

MIB = 2**20


@pytest.mark.slow
def test_no_command_holds_a_whole_stream(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Reading the configuration reserves 64 MiB without using them, which tracemalloc would count.
    read_stream = text_files.read_stream
    monkeypatch.setattr(text_files, "read_stream", lambda file, limit: read_stream(file, min(limit, MIB)))
    for name in "abc":
        (tmp_path / f"{name}.yaml").write_text(json.dumps({"state": {"path": str(tmp_path / name)}}))

    async def fill():
        async with ConfiguredStore("a.yaml").open(logging.getLogger("test")) as (store, _):
            for number in range(44):
                await store.append("logs/job", encode({"runId": str(number), "stdout": "x" * (MIB // 2)}))

    def run(line):
        tracemalloc.start()
        try:
            result = CliRunner().invoke(state_command, line.split())
            assert tracemalloc.get_traced_memory()[1] < 20 * MIB, line
        finally:
            tracemalloc.stop()
        assert result.exit_code == 0, result.output
        return result.output

    anyio.run(fill)
    run("backup -c a.yaml backup")
    assert "44 records written" in run("restore -c b.yaml backup")
    assert "44 were there" in run("restore -c b.yaml backup")
    assert "44 records written" in run("migrate -c b.yaml --to c.yaml")
    assert "no damage" in run("check -c c.yaml")


@pytest.mark.parametrize("size", [1, 2, 7, 100, MIB])
@pytest.mark.parametrize("style", [{}, {"sort_keys": True, "ensure_ascii": False}, {"separators": (",", ":")}])
def test_a_line_is_read_whatever_its_chunks_and_the_order_of_its_keys(size, style, tmp_path, monkeypatch):
    path = tmp_path / "backup"
    contents = {("stream", "a"): ['ä"\\],\n😀'.encode() * 9, b"", b"\xff"], ("document", "data"): [b"{}"]}
    write_backup(path, contents)
    header, *lines, trailer = path.read_text().splitlines()
    assert [json.dumps(json.loads(line)) for line in lines] == lines
    lines = [json.dumps({**json.loads(line), "later": 12345.5e-3}, **style) for line in lines]
    path.write_text("\n".join([header, *lines, trailer, ""]))
    monkeypatch.setattr(json_line, "CHUNK_BYTES", size)
    assert read_backup(path) == contents
