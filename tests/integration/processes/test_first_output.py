"""The readers of a run start at its first output. They lose none, and keep its order."""

import os
import time
from unittest.mock import patch

import anyio
import pytest

from cronstable.model.end_cause import EndCause
from cronstable.model.runs import Outcome, RunKey
from cronstable_daemon.engine.memory.request import Cancellation, RunRequest
from tests.commands import run_command

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

KEY = RunKey("run", "job", 60)


def list_lines(sink):
    return [(batch.stream, text) for batch in sink.batches for text in batch.texts]


def block_until_exit(live):
    """Keep the event loop busy until the command has exited, as the other starts of a burst do."""
    os.waitid(os.P_PID, live.pid, os.WEXITED | os.WNOWAIT)


@pytest.fixture
def gate(tmp_path):
    """A named pipe, at which a command waits with ``read _ < gate``."""
    os.mkfifo(path := tmp_path / "gate")
    return path


@pytest.fixture
def task_groups():
    with patch.object(anyio, "create_task_group", wraps=anyio.create_task_group) as create:
        yield create


@pytest.mark.parametrize("on_started", [block_until_exit, lambda _: None], ids=["has exited", "still runs"])
async def test_a_silent_command_needs_no_task(tools, job_of, task_groups, on_started):
    request = RunRequest(KEY, job_of("sleep 0.05; exit 3", capture_stdout=True))
    record = await run_command(request, tools, on_started=on_started)
    assert (record.exit_code, record.stdout, record.stderr, task_groups.call_count) == (3, "", "", 0)


async def test_a_command_that_has_printed_and_exited_needs_no_task_and_loses_nothing(tools, job_of, task_groups):
    request = RunRequest(KEY, job_of("seq 5000; printf unfinished >&2", capture_stdout=True, save_limit=10_000))
    record = await run_command(request, tools, on_started=block_until_exit)
    assert record.stdout.split() == [str(number) for number in range(1, 5001)]
    assert (record.stderr.strip(), task_groups.call_count) == ("unfinished", 0)


async def test_no_line_is_lost_if_many_commands_print_and_exit_at_once(run):
    found = {}

    async def print_number(number):
        record = await run(f"echo out{number}; echo err{number} >&2", capture_stdout=True)
        found[number] = record.stdout, record.stderr

    async with anyio.create_task_group() as tasks:
        for number in range(60):
            tasks.start_soon(print_number, number)
    assert found == {number: (f"out{number}\n", f"err{number}\n") for number in range(60)}


async def test_a_late_flood_on_one_stream_does_not_block_the_other(run, sink):
    record = await run("sleep 0.05; echo first; seq 50000 >&2; seq 50000", capture_stdout=True)
    numbers = [str(number) for number in range(1, 50_001)]
    lines = list_lines(sink)
    assert record.exit_code == 0
    assert [text for stream, text in lines if stream == "stderr"] == numbers
    assert [text for stream, text in lines if stream == "stdout"] == ["first", *numbers]


@pytest.mark.parametrize("streams", [("stdout", "stderr"), ("stderr", "stdout")])
@pytest.mark.parametrize("ending", ["exit", "read _ < {last_gate}"])
async def test_the_first_lines_of_both_streams_keep_their_order(run, sink, tmp_path, gate, streams, ending):
    done = tmp_path / "done"
    # The first gate may still be open when the command gets to its end. Closing it would then let the command pass.
    os.mkfifo(last_gate := tmp_path / "last-gate")
    ending = ending.format(last_gate=last_gate)
    first, second = (f"/dev/{stream}" for stream in streams)
    command = f"read _ < {gate}; echo 1 > {first}; echo 2 > {second}; touch {done}; {ending}"

    async def let_it_print():
        await anyio.wait_all_tasks_blocked()
        gate.write_text("\n")
        while not done.exists():
            time.sleep(0.001)  # noqa: ASYNC251 - both lines must arrive while the event loop is busy
        if ending != "exit":
            await anyio.wait_all_tasks_blocked()
            last_gate.write_text("\n")

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(let_it_print)
        await run(command, capture_stdout=True)
    assert list_lines(sink) == [(streams[0], "1"), (streams[1], "2")]


async def test_a_child_that_holds_the_pipe_can_print_the_first_line_after_the_exit(tools, job_of, gate):
    async def let_it_print():
        await anyio.wait_all_tasks_blocked()
        gate.write_text("\n")

    request = RunRequest(KEY, job_of(f"(read _ < {gate}; echo late) &", capture_stdout=True))
    with patch("cronstable_daemon.engine.runs.command.OUTPUT_GRACE", 60):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(let_it_print)
            record = await run_command(request, tools, on_started=block_until_exit)
    assert record.stdout == "late\n"


@pytest.mark.parametrize("output", ["", "early\n"])
async def test_a_silent_child_that_holds_the_pipe_does_not_keep_the_run_open(tools, job_of, gate, output):
    request = RunRequest(KEY, job_of(f"printf '{output}'; (read _ < {gate}) &", capture_stdout=True))
    with patch("cronstable_daemon.engine.runs.command.OUTPUT_GRACE", 0.05):
        record = await run_command(request, tools, on_started=block_until_exit)
    gate.write_text("\n")
    assert (record.outcome, record.stdout) == (Outcome.SUCCESS, output)


async def test_a_command_can_print_its_first_lines_when_it_is_cancelled(tools, job_of, gate, sink):
    cancellation = Cancellation()
    command = f"trap 'seq 50000; exit 1' TERM; echo > {gate}; while :; do sleep 0.01; done 2> /dev/null"

    async def cancel():
        await anyio.wait_all_tasks_blocked()
        gate.read_text()
        cancellation.request(EndCause.parse("by a test"))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cancel)
        record = await run_command(RunRequest(KEY, job_of(command, capture_stdout=True), cancellation), tools)
    assert (record.outcome, record.exit_code) == (Outcome.CANCELLED, 1)
    assert [text for stream, text in list_lines(sink) if stream == "stdout"] == [str(n) for n in range(1, 50_001)]
