"""Long, lost and recorded output on a real SSH server."""

import re
from collections import defaultdict

import pytest

from cronstable.api import RunEnd

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
MIB = 1 << 20


@pytest.fixture(autouse=True)
def allow_slow_transfers(monkeypatch):
    """A busy machine must not cut the output."""
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", float("inf"))


def count_to(last):
    return "".join(f"{number}\n" for number in range(1, last + 1)).encode()


def measure(target):
    return sum(path.stat().st_size for path in target.runs.glob("*/*"))


async def run_unseen(node, target, command):
    runner = node.runner(command)
    handle = await runner.start(node.request())
    await node.wait_for(lambda: not target.find("supervise"))
    return runner, handle


def assert_one_gap(text, whole):
    """Assert that whole lines are missing in one place, and that the notice has their size."""
    head, size, tail = re.split(rb"\[\.\.\. ([\d,]+) bytes were cut \.\.\.\]\n", text)
    assert (whole.startswith(head), whole.endswith(b"\n" + tail), bool(head and tail)) == (True, True, True)
    assert len(head) + int(size.replace(b",", b"")) + len(tail) == len(whole)


async def test_the_host_keeps_the_start_and_the_end_until_the_run_is_recorded(node, any_system):
    line = "0123456789" * 9
    runner, handle = await run_unseen(node, any_system, f"echo first; yes {line} | head -n 300000; echo last")
    assert 9 * MIB < measure(any_system) < 16 * MIB
    end, output = await node.follow(runner, handle)
    assert end == RunEnd(missing_output="db1 keeps only the start and the end of a long output")
    assert_one_gap(output["stdout"], b"first\n" + f"{line}\n".encode() * 300000 + b"last\n")
    await runner.discard_output(handle)
    assert (measure(any_system) < 200, any_system.count_logins()) == (True, 1)


async def test_a_daemon_that_keeps_up_gets_more_than_the_host_keeps(node, db1):
    async def write(stream, data):
        output.extend(data)
        (db1.home / str(len(output) // len(block))).touch()

    output, block = bytearray(), count_to(900_000)
    runner = node.runner("for i in 1 2 3 4; do seq 900000; until [ -e $i ]; do sleep 0.1; done; done")
    end = await runner.follow(await runner.start(node.request()), write)
    assert (end, output == block * 4) == (RunEnd(), True)


async def test_the_result_does_not_wait_for_a_slow_transfer(node, db1, monkeypatch):
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", -1)
    end, output = await node.follow(*await run_unseen(node, db1, "seq 100000; echo oops >&2; exit 3"))
    assert (end, output["stderr"]) == (RunEnd(3, missing_output="the connection to db1 was too slow"), b"oops\n")
    assert_one_gap(output["stdout"], count_to(100_000))


@pytest.mark.parametrize("returns", [True, False])
async def test_a_break_in_the_transfer_repeats_nothing_and_keeps_the_result(node, db1, returns):
    async def write(stream, data):
        if not output:
            db1.cut_power()
            if returns:
                db1.boot()
        output[stream] += data

    output = defaultdict(bytes)
    runner, handle = await run_unseen(node, db1, "seq 100000; echo oops >&2; exit 3")
    end = await runner.follow(handle, write)
    if returns:
        assert (end, output) == (RunEnd(3), {"stdout": count_to(100_000), "stderr": b"oops\n"})
    else:
        assert end == RunEnd(3, missing_output="the rest could not be read from db1")
        assert output["stderr"] == b"[... the rest was cut ...]\n"


@pytest.mark.parametrize(("command", "streams"), [("echo oops >&2", {"stdout", "stderr"}), ("true", {"stdout"})])
async def test_a_full_disk_does_not_change_which_streams_have_output(node, targets, command, streams):
    targets.add("db1", prelude="mount -t tmpfs -o size=128k none home")
    assert (await node.run(f"seq 200000; {command}"))[1].keys() == streams


@pytest.mark.parametrize("is_recorded", [True, False])
async def test_removed_output_still_counts_for_another_daemon(node, db1, is_recorded):
    _, handle = await run_unseen(node, db1, "echo oops >&2")
    if is_recorded:
        await node.runner().discard_output(handle)
    else:
        (db1.runs.parent / handle / "stderr").write_text("")
    end, output = await node.follow(node.runner(), handle)
    assert (end.exit_code, [*output], output["stderr"][:4]) == (0, ["stderr"], b"[...")
