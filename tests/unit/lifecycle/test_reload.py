"""Tests configuration reloads after file changes and SIGHUP."""

import logging
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio
import pytest

from cronstable.config import Config, LoadResult, load
from cronstable.model.finding import Finding
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import InlineThreads
from cronstable_daemon.lifecycle.reload import Reloader
from tests.daemons import get_plugins

LOG = logging.getLogger("test")
MINUTE_START = 1_800_000_000 - 1_800_000_000 % 60


def good(watched: tuple[str, ...], job_set_id: str = "v1:1") -> LoadResult:
    config = Config((), None, {}, {}, None, job_set_id)
    return LoadResult(config, (), watched)


class Harness:
    """A reloader over real files. Its loader rejects a first file that contains ``bad``."""

    def __init__(self, *files: Path) -> None:
        self.files = files
        self.loads = 0
        self.after_read = []
        self.explode: Exception | None = None
        self.clock = VirtualClock.of_loop(wall=MINUTE_START)
        watched = tuple(str(f) for f in files)
        self.reloader = Reloader(
            first=good(watched), load=self._load, clock=self.clock, threads=InlineThreads(self.clock), log=LOG
        )

    def _load(self) -> LoadResult:
        self.loads += 1
        if self.explode is not None:
            raise self.explode
        text = self.files[0].read_text()
        if self.after_read:
            self.after_read.pop()()
        watched = tuple(str(f) for f in self.files)
        if "bad" in text:
            finding = Finding(str(self.files[0]), 3, 1, ("jobs", 0, "schedule"), "minute 61 is out of range")
            return LoadResult(None, (finding,), watched)
        return good(watched, text)


def scenario(body: Callable[[Harness], Awaitable[None]], *files: Path) -> Harness:
    async def run() -> Harness:
        bench = Harness(*files)
        await bench.reloader.prime()
        await body(bench)
        return bench

    return run_virtual(run)


@pytest.fixture
def config(tmp_path: Path) -> Path:
    file = tmp_path / "c.yaml"
    file.write_text("one")
    return file


@pytest.mark.parametrize(
    ("files", "names"),
    [
        ({}, None),
        ({"a.yaml": "new"}, ["new", "other"]),
        ({"c.yaml": "new"}, ["old", "other", "new"]),
        ({"b.yaml": None}, ["old"]),
    ],
)
def test_an_edit_between_the_first_load_and_the_baseline_applies_at_the_first_check(tmp_path, files, names):
    def write(files):
        for file, job in files.items():
            (tmp_path / file).unlink(missing_ok=True)
            if job is not None:
                (tmp_path / file).write_text(f"jobs: [{{name: {job}, command: {job}, schedule: '@daily'}}]")

    def read():
        return load(str(tmp_path), plugins=get_plugins(), environ={}, hostname="a", now=MINUTE_START)

    async def run():
        write({"a.yaml": "old", "b.yaml": "other"})
        clock = VirtualClock.of_loop(wall=MINUTE_START)
        reloader = Reloader(first=read(), load=read, clock=clock, threads=InlineThreads(clock), log=LOG)
        write(files)
        await reloader.prime()
        return await reloader.wait_and_check()

    result = run_virtual(run)
    assert (result and [job.name for job in result.config.jobs]) == names


def test_unchanged_files_are_not_read_again(config: Path) -> None:
    async def body(bench: Harness) -> None:
        for _ in range(5):
            assert await bench.reloader.wait_and_check() is None

    assert scenario(body, config).loads == 0


def test_an_edit_applies_just_before_the_next_full_minute(config: Path) -> None:
    async def body(bench: Harness) -> None:
        config.write_text("two")
        result = await bench.reloader.wait_and_check()
        assert result is not None
        assert result.config is not None
        assert result.config.job_set_id == "two"
        assert bench.clock.now().wall == pytest.approx(MINUTE_START + 59.5)

    scenario(body, config)


def test_a_bad_edit_is_logged_and_keeps_the_old_jobs_until_fixed(
    config: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def body(bench: Harness) -> None:
        config.write_text("bad")
        assert await bench.reloader.wait_and_check() is None
        health = bench.reloader.health
        assert not health.ok
        assert health.error is not None
        assert "c.yaml:3:1" in health.error
        config.write_text("three")
        assert await bench.reloader.wait_and_check() is not None
        assert bench.reloader.health.ok

    scenario(body, config)
    assert "the old job set stays in force" in caplog.text
    assert "minute 61 is out of range" in caplog.text


def test_a_partly_applied_reload_counts_as_failed_until_complete(config: Path) -> None:
    async def body(bench: Harness) -> None:
        reloader = bench.reloader
        config.write_text("two")
        assert await reloader.wait_and_check() is not None
        read = reloader.health.at
        for why in ("the key does not load", "the certificate does not load"):
            reloader.postpone(why)
            assert (reloader.health.ok, reloader.health.at, reloader.health.last_success, reloader.health.error) == (
                False,
                read,
                MINUTE_START,
                why,
            )
        assert await reloader.wait_and_check() is None
        reloader.postpone(None)
        now = bench.clock.now().wall
        assert (reloader.health.ok, reloader.health.at, reloader.health.last_success) == (True, now, now)
        assert now > read
        reloader.postpone(None)
        assert reloader.health.at == now

    scenario(body, config)


def test_an_earlier_load_does_not_clear_a_failed_check(config: Path) -> None:
    async def body(bench: Harness) -> None:
        bench.reloader.postpone("the key does not load")
        config.write_text("bad")
        assert await bench.reloader.wait_and_check() is None
        failed = bench.reloader.health
        for why in ("the key does not load", None):
            bench.reloader.postpone(why)
            assert bench.reloader.health is failed

    scenario(body, config)


def test_an_unchanged_bad_edit_is_not_read_again(config: Path) -> None:
    async def body(bench: Harness) -> None:
        config.write_text("bad")
        for _ in range(4):
            await bench.reloader.wait_and_check()

    assert scenario(body, config).loads == 1


def test_sighup_reloads_unchanged_files_immediately(config: Path) -> None:
    async def body(bench: Harness) -> None:
        bench.reloader.force()
        assert await bench.reloader.wait_and_check() is not None
        assert bench.clock.now().wall < MINUTE_START + 1

    assert scenario(body, config).loads == 1


def test_a_failed_sighup_reload_is_retried_until_it_succeeds(config: Path) -> None:
    async def body(bench: Harness) -> None:
        config.write_text("bad")
        bench.reloader.force()
        assert await bench.reloader.wait_and_check() is None
        assert await bench.reloader.wait_and_check() is None
        config.write_text("good again")
        assert await bench.reloader.wait_and_check() is not None

    assert scenario(body, config).loads == 3


def test_a_loader_exception_does_not_stop_the_daemon(config: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def body(bench: Harness) -> None:
        bench.explode = RecursionError("too deep")
        config.write_text("two")
        assert await bench.reloader.wait_and_check() is None
        assert bench.reloader.health.error == "RecursionError: too deep"

    scenario(body, config)
    assert "the old job set stays in force" in caplog.text


def test_an_edited_env_file_alone_is_noticed(config: Path, tmp_path: Path) -> None:
    env = tmp_path / "x.env"
    env.write_text("A=1\n")

    async def body(bench: Harness) -> None:
        env.write_text("A=2\n")
        assert await bench.reloader.wait_and_check() is not None

    scenario(body, config, env)


def test_a_configmap_whose_data_link_is_swapped_is_noticed(tmp_path: Path) -> None:
    for version in ("v1", "v2"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "c.yaml").write_text(version)
    (tmp_path / "..data").symlink_to("v1")
    mounted = tmp_path / "c.yaml"
    mounted.symlink_to("..data/c.yaml")

    async def body(bench: Harness) -> None:
        (tmp_path / "..data_tmp").symlink_to("v2")
        os.rename(tmp_path / "..data_tmp", tmp_path / "..data")
        result = await bench.reloader.wait_and_check()
        assert result is not None
        assert result.config is not None
        assert result.config.job_set_id == "v2"

    scenario(body, mounted)


def test_a_reload_request_during_a_check_is_not_lost(config: Path) -> None:
    async def body(bench: Harness) -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(bench.reloader.wait_and_check)
            await anyio.sleep(0.001)
            bench.reloader.force()
        bench.reloader.force()
        with anyio.fail_after(5):
            await bench.reloader.wait_and_check()

    assert scenario(body, config).loads == 2


@pytest.mark.parametrize(("signal", "within"), [(True, 5), (False, 61)])
def test_an_edit_during_a_load_is_loaded_next(config, signal, within):
    async def body(bench):
        def edit():
            config.write_text("edited")
            if signal:
                bench.reloader.force()

        bench.after_read.append(edit)
        bench.reloader.force()
        assert (await bench.reloader.wait_and_check()).config.job_set_id == "one"
        with anyio.fail_after(within):
            assert (await bench.reloader.wait_and_check()).config.job_set_id == "edited"
        assert await bench.reloader.wait_and_check() is None

    scenario(body, config)
