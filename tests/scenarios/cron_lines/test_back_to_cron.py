"""The daemon does not catch up a time that cron may have run between ``switch to-cron`` and ``from-cron``."""

import os

import anyio
import pytest

from cronstable_daemon.features.cron_lines import ends, feature
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.marks import MARK, hash_line
from tests.daemons import DUE, virtual
from tests.setups import OneMachine

LINE = "* * * * * root pay\n"
ORIGIN = {"host": "a", "crontab": "/etc/cron.d/shop", "lineChecksum": hash_line(LINE)}
PAY = {"name": "pay", "command": "pay", "schedule": "* * * * *", "importedFrom": ORIGIN}
OWN = {"name": "own", "command": "true", "schedule": "2 8 * * *"}


class Crontab:
    def __init__(self, root):
        self.file = root / "etc/cron.d/shop"
        self.file.parent.mkdir(parents=True)
        self.write(MARK + LINE, at=-100)

    def write(self, text, *, at):
        self.file.write_text(text)
        os.utime(self.file, (DUE + at, DUE + at))

    def remove(self, *, at):
        self.file.unlink()
        os.utime(self.file.parent, (DUE + at, DUE + at))


@pytest.fixture
def crontab(tmp_path, monkeypatch):
    monkeypatch.setattr(feature, "Machine", lambda: Machine(str(tmp_path), "a"))
    return Crontab(tmp_path)


def list_times(site, job):
    return [start.at - DUE for start in site.starts if start.job == job and start.at > DUE]


async def count_unknown(node):
    return sum(row.occurrences for row in await node.read_rows("pay") if row.skip_reason == "fate-unknown")


CASES = {
    "no switch": (lambda crontab: None, [60, 120, 180]),
    "to cron and back": (lambda crontab: crontab.write(MARK + LINE, at=130), [180]),
    "to cron": (lambda crontab: crontab.write(LINE, at=20), []),
    "to cron, and removed there": (lambda crontab: crontab.remove(at=130), [180]),
    "a file from the future": (lambda crontab: crontab.write(MARK + LINE, at=9999), [60, 120, 180]),
}


@pytest.mark.parametrize("on_missed", ["skip", "run-all"])
@pytest.mark.parametrize("case", CASES)
@virtual
async def test_a_restart_starts_only_the_times_after_the_line_has_left_cron(crontab, case, on_missed):
    change, late = CASES[case]
    async with OneMachine(PAY | {"onMissed": on_missed}, OWN).running() as site:
        node = await site.start()
        await site.wait_until(10)
        await node.stop()
        await site.wait_until(200)
        change(crontab)
        node = await site.start(wait=20)
        started = late if on_missed == "run-all" else late[-1:]
        assert (list_times(site, "pay"), list_times(site, "own")) == (started, [120])
        assert await count_unknown(node) == 3 - len(late)


@pytest.mark.parametrize("cause", ["the line is active", "the crontab does not answer"])
@virtual
async def test_a_freeze_starts_nothing_that_cron_may_have_run(crontab, monkeypatch, cause):
    def time_out(*_):
        raise TimeoutError

    async with OneMachine(PAY).running() as site:
        node = await site.start()
        await site.wait_until(10)
        if cause == "the line is active":
            crontab.write(LINE, at=10)
        else:
            monkeypatch.setattr(ends, "find_edit_times", time_out)
        node.pause()
        await site.wait_until(80)
        node.heal()
        await anyio.sleep(10)
        assert (list_times(site, "pay"), await count_unknown(node)) == ([], 1)
