"""History, archived output and secrets over a restart, on virtual time and a store in memory."""

from typing import Any
from unittest.mock import AsyncMock

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.api import Document, Pause, RecordsUnreadable, Resume, StartRun
from cronstable.model.redaction import MASK, Mask, find_secret_sources
from cronstable.model.runs import Outcome, Resources, RunKey, RunRecord, Trigger, merge_rows
from cronstable.model.secret_names import is_secret_variable, looks_secret
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.engine.state import longest_successes
from cronstable_daemon.engine.state.output_archive import MAX_ARCHIVED_BYTES, keep_tail
from cronstable_daemon.engine.state.rules.records import decode, decode_run, encode, encode_run, make_stream_name
from tests.daemons import DUE, Fleet, Node, make_job
from tests.masks import delete_after_load

pytestmark = pytest.mark.smoke


class Reader(Node):
    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if operation == "read" and (stream := arguments[0]).startswith("runs/"):
            await anyio.sleep(self.fleet.read_takes)
            if self.fleet.hides_newest:
                raise RecordsUnreadable("EIO", (await self.store.inner.read(stream))[:-1])

    def make_store(self, config, host):
        self.store = super().make_store(config, host)
        return self.store

    def make_service(self, provided, settings, host):
        return AsyncMock()

    async def once(self, job="job"):
        await self.do(StartRun(job))
        await anyio.sleep(2)

    def count_today(self, job="job"):
        day = self.snapshot().days.get(job)
        return 0 if day is None else sum(sum(counts) for _, counts in day.quarters(self.clock.now().wall))


class Histories(Fleet):
    """``read_takes`` delays each read of a history, and ``hides_newest`` makes its newest row unreadable."""

    node_class = Reader
    read_takes, hides_newest, stdout = 0.0, False, ""

    def __init__(self, *jobs, **options):
        super().__init__(*jobs, state="local", lasts=1.0, **options)
        # In a store without this document, the daemon searches the histories of frequent jobs once more.
        contents = self.get_contents()
        contents.documents[longest_successes.DOCUMENT] = Document(encode({"jobs": {}}), contents.allocate_id())

    def script(self, process):
        process.stdout = self.stdout.encode()

    def play(self, scenario):
        async def main():
            async with self.running():
                await scenario(self)

        run_virtual(main)

    def add_row(self, job, at, outcome=Outcome.SUCCESS, node="a"):
        key = RunKey("" if outcome is Outcome.SKIPPED else f"{job}-{at}", job, at)
        self.add_record(f"runs/{job}", encode_run(RunRecord(key, outcome, 0, at, at + 0.5, 0.5), node))


def job(name="job", schedule="@yearly", **keys):
    return {"name": name, "command": "true", "schedule": schedule, **keys}


def test_a_job_may_be_removed_while_the_history_of_another_one_is_read():
    first = job("first", onlyIfLastSucceeded=True)

    async def scenario(fleet):
        fleet.read_takes = 8.0
        node = await fleet.start(wait=6)
        await node.reload(first)
        assert list(node.snapshot().jobs) == ["first"]
        await anyio.sleep(30)
        await node.once("first")
        assert [row.outcome for row in node.get_rows("first")] == [Outcome.SUCCESS]

    Histories(first, job("second")).play(scenario)


def test_runs_and_skips_survive_a_restart():
    async def scenario(fleet):
        node = await fleet.start()
        await fleet.wait_until(5)
        await node.do(Pause("job", DUE + 90))
        await fleet.wait_until(95)
        fleet.leader = "b"
        await fleet.wait_until(125)
        assert node.get_decision("job", DUE + 120).decision.reason == "not-leader"
        await node.stop()
        fleet.leader = "a"
        node = await fleet.start()
        assert [(row.key.scheduled_at, row.outcome, row.skip_reason, row.node) for row in node.get_rows()] == [
            (DUE, Outcome.SUCCESS, None, "a"),
            (DUE + 60, Outcome.SKIPPED, "paused", "a"),
        ]
        await fleet.wait_until(185)
        assert [row.key.scheduled_at - DUE for row in await node.read_rows()] == [180, 60, 0]
        assert [row.key.scheduled_at - DUE for row in await node.host.runs("job", 1)] == [180]
        assert list(await node.read_rows("nobody")) == []

    Histories(job(schedule="* * * * *"), election="scripted").play(scenario)


def test_the_last_run_outlives_any_number_of_skips_and_a_restart():
    async def scenario(fleet):
        fleet.failing.add("job")
        node = await fleet.start()
        await fleet.wait_until(1.5)
        await node.do(Pause("job", DUE + 3600))
        await fleet.wait_until(81)
        for _ in range(2):
            assert {row.outcome for row in node.get_rows()} == {Outcome.SKIPPED}
            last = node.snapshot().last_runs["job"]
            assert (last.run.key.scheduled_at, last.failing) == (DUE, True)
            assert node.snapshot().last_runs is node.snapshot().last_runs
            await node.stop()
            node = await fleet.start()
        fleet.failing.clear()
        await node.do(Resume("job"))
        await fleet.wait_until(83.5)
        assert not node.snapshot().last_runs["job"].failing
        await node.reload(job("other", command="other work"))  # The same command would make it a rename.
        assert not node.snapshot().last_runs

    Histories(job(schedule="*/2 * * * * * *"), at=DUE - 1).play(scenario)


def test_daily_counts_include_evicted_and_restored_rows():
    jobs = [job(), job("idle")]

    async def scenario(fleet):
        node = await fleet.start()
        for _ in range(30):
            await node.once()
        assert (len(node.get_rows()), node.count_today()) == (20, 30)
        assert "idle" not in node.snapshot().days
        assert node.snapshot().days is node.snapshot().days
        await node.stop()
        fleet.add_row("job", DUE + 100, node="b")

        await fleet.wait_until(3600)
        fleet.read_takes = 3.0
        node = await fleet.start()
        await node.once()
        await anyio.sleep(10)
        assert node.snapshot().days["job"].since(fleet.clock.now()) < DUE + 3600
        # The 20 rows that were read include the other node's row and the run since the start.
        assert node.count_today() == 19
        fleet.state_keys = {"maxRunsPerJob": 500}  # The store is opened again, and the same rows are read.
        await node.reload()
        await anyio.sleep(15)
        assert fleet.state_calls.count(("a", "read", "runs/job")) == 3
        assert node.count_today() == 19

        await node.reload(jobs[1])
        assert not node.snapshot().days
        await anyio.sleep(5)
        await node.reload(*jobs)
        await node.once()
        # The counts do not claim to cover discarded runs.
        assert node.snapshot().days["job"].since(fleet.clock.now()) > DUE + 3600
        assert node.count_today() == 1

    Histories(*jobs).play(scenario)


def test_more_rows_are_read_only_where_the_newest_ones_are_all_skips():
    async def scenario(fleet):
        for name, ran_at in (("skipped", 5), ("ran", 29)):
            for at in range(30):
                fleet.add_row(name, at, Outcome.SUCCESS if at == ran_at else Outcome.SKIPPED)
        last_runs = (await fleet.start(wait=10)).snapshot().last_runs
        assert {name: last.run.finished_at for name, last in last_runs.items()} == {"skipped": 5.5, "ran": 29.5}
        assert [fleet.state_calls.count(("a", "read", f"runs/{name}")) for name in ("skipped", "ran")] == [2, 1]

    Histories(job("skipped"), job("ran")).play(scenario)


def test_history_falls_back_to_memory_during_an_outage():
    async def scenario(fleet):
        fleet.add_row("job", 60)
        node = await fleet.start(wait=0)
        node.state_down = True
        await fleet.wait_until(2)
        assert [(row.key.scheduled_at, row.node) for row in await node.read_rows()] == [(DUE, None)]
        assert list(await node.read_rows()) == list(node.get_rows())

    Histories(job(schedule="* * * * *")).play(scenario)


@pytest.mark.slow
def test_the_history_of_ten_thousand_jobs_loads_in_the_background():
    async def scenario(fleet):
        for one in fleet.jobs:
            fleet.add_row(one.name, 60)
        fleet.read_takes = 0.001
        node = await fleet.start()
        assert node.snapshot().ready
        assert len(node.snapshot().history) < 1000
        await until(lambda: len(node.snapshot().history) == 10_000, within=60, every=2)

    Histories(*(make_job(f"job-{number}", "@yearly") for number in range(10_000))).play(scenario)


def test_an_unreadable_row_is_omitted_and_blocks_no_other_history():
    async def scenario(fleet):
        for one in fleet.jobs:
            for at in (60, 120):
                fleet.add_row(one["name"], at)
        fleet.hides_newest = True
        node = await fleet.start(wait=10)
        assert [len(rows) for rows in node.snapshot().history.values()] == [1] * 30
        assert [row.key.scheduled_at for row in await node.read_rows("job-3")] == [60]
        fleet.hides_newest = False
        # The gate repeats the read instead of using an older row.
        await until(lambda: node.get_rows("gated"), within=30, every=1)
        assert len(node.get_rows("gated")) == 2

    Histories(job("gated", onlyIfLastSucceeded=True), *(job(f"job-{n}") for n in range(30))).play(scenario)


def test_the_configured_number_of_rows_is_kept():
    async def scenario(fleet):
        for limit, kept in ((10, range(10, 19)), (0, range(50, 59))):
            fleet.state_keys = {"maxRunsPerJob": limit}
            node = await fleet.start()
            for _ in range(40):
                await node.once()
            await node.stop()
            assert len(fleet.read_stream("runs/job")) in kept

    Histories(job()).play(scenario)


def archived_job(name="job", **keys):
    environment = [{"key": "DB_PASSWORD", "value": "hunter22"}, {"key": "COLOR", "value": "green"}]
    return job(name, **{"archiveOutput": True, "captureStdout": True, "environment": environment, **keys})


def report_with_secret(path):
    return {"report": {"webhook": {"url": {"fromFile": str(path)}}}}


def test_output_is_archived_when_asked_for_and_without_secrets(tmp_path):
    (tmp_path / "secret").write_text("from-a-file\n")

    async def scenario(fleet):
        fleet.environ = {"API_TOKEN": "tok-12345", "HOME": "/home/x"}
        fleet.stdout = "hunter22 green tok-12345 from-a-file web-secret /home/x\n"
        node = await fleet.start()
        for name in ("kept", "plain", "raw"):
            await node.once(name)
        assert await node.host.stored("streams", "logs/") == ["logs/kept", "logs/raw"]
        (kept,), (raw,) = fleet.read_stream("logs/kept"), fleet.read_stream("logs/raw")
        assert (kept["stdout"], kept["stderr"]) == (f"{MASK} green {MASK} {MASK} {MASK} /home/x\n", "")
        assert raw["stdout"] == fleet.stdout

    Histories(
        archived_job("kept", onFailure=report_with_secret(tmp_path / "secret")),
        archived_job("plain", archiveOutput=False),
        archived_job("raw", redactArchivedSecrets=False),
        web={"listen": ["unix:///run/unused"], "authToken": {"value": "web-secret"}},
    ).play(scenario)


def test_output_whose_secrets_cannot_be_looked_up_is_not_kept(tmp_path):
    (tmp_path / "gone").write_text("secret")

    async def scenario(fleet):
        fleet.stdout = "hunter22"
        delete_after_load(fleet, tmp_path / "gone")
        node = await fleet.start()
        await node.once()
        assert fleet.read_stream("logs/job") == []
        assert node.logged(f"job job: only this log gets the output: {tmp_path / 'gone'} cannot be read")

    Histories(archived_job(onFailure=report_with_secret(tmp_path / "gone"))).play(scenario)


@pytest.mark.parametrize("readable", [True, False])
def test_secrets_rotated_during_a_run_are_still_masked(tmp_path, readable):
    env_file = tmp_path / "env"
    env_file.write_text("APP_PASSWORD=marlin88\n")

    class Rotating(Histories):
        stdout = "marlin88 then swordfish\n"

        def script(self, process):
            super().script(process)
            if not readable:
                env_file.unlink()

    async def scenario(fleet):
        node = await fleet.start()
        await node.do(StartRun("job"))
        await anyio.sleep(0.5)
        env_file.write_text("APP_PASSWORD=swordfish\n")
        await anyio.sleep(2)
        texts = [record["stdout"] for record in fleet.read_stream("logs/job")]
        assert texts == [f"{MASK} then {MASK}\n"]
        assert not node.logged("only this log gets the output")

    Rotating(archived_job(env_file=str(env_file))).play(scenario)


def test_long_output_keeps_its_tail() -> None:
    assert keep_tail("short") == "short"
    text = keep_tail("x" * MAX_ARCHIVED_BYTES + "the end")
    assert text.endswith("the end")
    assert "7 characters discarded" in text
    assert len(encode({"text": keep_tail("\N{SNOWMAN}" * MAX_ARCHIVED_BYTES)})) < MAX_ARCHIVED_BYTES


def test_secret_variable_names_are_recognised() -> None:
    secret = [
        "DB_PASSWORD",
        "PGPASSWORD",
        "API_KEY",
        "TOKEN",
        "PASS",
        "AWS_SECRET_ACCESS_KEY",
        "SENTRY_DSN",
        "MYSQL_PWD",
        "DATABASE_URL",
        "OTEL_EXPORTER_OTLP_HEADERS",
    ]
    assert [name for name in secret if not looks_secret(name)] == []
    assert [
        name
        for name in ("PATH", "HOME", "KEYBOARD", "MONKEY", "PASSAGE", "CURL_CA_BUNDLE", "LANG")
        if looks_secret(name)
    ] == []


@pytest.mark.parametrize(
    ("name", "value", "taken_out"),
    [
        ("DB_PASSWORD", "correct horse", True),
        ("DATABASE_URL", "postgres://app:correct@db/app", True),
        ("HOOK_URL", "https://hooks.example/x?token=correct", True),
        ("WEBHOOK_URL", "https://hooks.example/T0/B0/correct", True),
        ("CI_SERVER_URL", "https://ci.example/runs", False),
        ("BASE_URI", "http://10.0.0.1:8080/", False),
        ("MAX_VALUE", "1000", False),
        ("HOME", "/root", False),
    ],
)
def test_a_url_without_a_secret_is_not_masked(name: str, value: str, *, taken_out: bool) -> None:
    assert is_secret_variable(name, value) is taken_out


def test_sources_of_secrets_are_known_by_their_shape() -> None:
    tree = {
        "a": [{"b": {"fromFile": "/x"}}],
        "c": {"value": "v", "fromEnvVar": "E"},
        "env": [{"key": "k", "value": "v"}],
    }
    assert list(find_secret_sources(tree)) == [{"fromFile": "/x"}, {"value": "v", "fromEnvVar": "E"}]


def test_each_line_of_a_multiline_secret_is_masked() -> None:
    key = "-----BEGIN-----\nAbCdEf\nGhIjKl\n-----END-----\n"
    assert Mask([key]).apply("x AbCdEf y") == f"x {MASK} y"
    assert Mask(["abc", ""]).apply("abc") == "abc"
    assert Mask(["secret", "longer-secret"]).apply("longer-secret") == MASK


TIMES = st.floats(min_value=0, max_value=2e9)
ROWS = st.builds(
    RunRecord,
    st.builds(
        RunKey, st.text(), st.just("a"), st.none() | st.integers(0, 2**31), st.integers(0, 9), st.sampled_from(Trigger)
    ),
    st.sampled_from(Outcome),
    st.none() | st.integers(-128, 255),
    st.none() | TIMES,
    TIMES,
    st.none() | TIMES,
    fail_reason=st.none() | st.text(),
    skip_reason=st.none() | st.text(),
    resources=st.none() | st.builds(Resources, TIMES, TIMES, st.integers(0, 2**40), taken=st.integers(0, 9)),
    node=st.just("node-a"),
)


@given(ROWS)
def test_a_run_round_trips_without_its_output(record: RunRecord) -> None:
    row = decode(encode(encode_run(record, "node-a")))
    assert row is not None
    assert decode_run("a", row) == record


KEYS = st.sampled_from(["outcome", "finishedAt", "trigger", "attempt", "exitCode"])


@given(st.dictionaries(KEYS, st.none() | st.booleans() | st.text() | st.just([]) | st.just("success")))
def test_an_invalid_row_decodes_to_none(row: dict[str, Any]) -> None:
    # A time of the wrong type makes the row invalid.
    assert decode_run("a", row) is None


@pytest.mark.slow
@given(st.lists(ROWS, max_size=8), st.lists(ROWS, max_size=8), st.integers(0, 6))
def test_the_latest_run_is_chosen_by_finish_time(one: list[RunRecord], two: list[RunRecord], limit: int) -> None:
    merged = merge_rows(limit, one, two, reversed(one))
    ends = [record.finished_at for record in merged]
    assert ends == sorted(ends)
    assert len(merged) <= limit
    ids = [record.key.run_id for record in merged if record.key.run_id]
    assert len(ids) == len(set(ids))
    whole = merge_rows(1000, one, two)
    assert merged == whole[len(whole) - len(merged) :]
    assert len(merged) == min(limit, len(whole))


def test_a_known_outcome_replaces_an_unknown_one() -> None:
    key = RunKey("r1", "a", 60, 0, Trigger.SCHEDULE)
    guessed = RunRecord(key, Outcome.UNKNOWN, None, 60.0, 70.0, None, node="node-a")
    ended = RunRecord(key, Outcome.SUCCESS, 0, 60.0, 90.0, 30.0, node="node-a")
    assert merge_rows(20, [guessed], [ended]) == merge_rows(20, [ended], [guessed]) == (ended,)
    assert encode_run(guessed, "node-b")["node"] == "node-a"


def test_stream_names_are_valid_and_unique_per_job() -> None:
    names = ["a", "a/b", "/", "//", "/a", "a/", "x" * 600, "x" * 601, "etc/cron.d/x:3"]
    streams = [make_stream_name("runs", name) for name in names]
    assert len(set(streams)) == len(names)
    assert all(len(one) <= 512 and all(one.split("/")) for one in streams)
    assert streams[0] == "runs/a"
