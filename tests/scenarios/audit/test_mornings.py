"""Nine days of the production example with the recipes, as their pages have them, and a job for every minute.

One daemon with a store stands in for the cluster, whose idle timers would cost a CPU minute for each day.
"""

import os
import re
import shutil
from functools import reduce
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.config import load
from tests.daemons import DUE, Fleet, virtual
from tests.packaging.pages import REPO
from tests.terminal import Result, type_in

HOUR, DAY = 3600, 86_400
TICK = "jobs: [{name: tick, command: tick, schedule: '* * * * *'}]\n"
FEWER_RUNS = {
    "'* * * * *'": "'30-59 6 * * *'",
    '"*/5 * * * *"': '["30-55/5 6 * * *", "0 7 * * *"]',
    "{path: .}": "{path: ., maxRunsPerJob: 15}",
}
"""The frequent jobs run only in the half hour before the audit, and still outrun their history."""
RECIPE_OF_2_6 = {" --digest": "", "outputAsMessage: true": "alert: {enabled: false}", "onSuccess:": "onFailure:"}


def at(day, hour, minute=0):
    """Return the seconds from ``DUE``, which is 08:00 of day 0."""
    return day * DAY + (hour - 8) * HOUR + minute * 60


class Site(Fleet):
    """Loads the files in ``folder``. The process of the morning audit runs the real command."""

    def __init__(self, folder, edits, failures):
        super().__init__(state="local", at=DUE + 1)
        self.folder, self.failures, self.audits = folder, failures, []
        shutil.copytree(REPO / "example/production/cronstable.d", folder)
        files = {
            "cluster.yaml": "state: {path: .}",
            "tick.yaml": TICK,
            "secrets/webhook": "https://chat.example.org/hook",
        }
        for page in (REPO / "docs/recipes").glob("*.md"):
            files.update(re.findall(r"Save this as `\S*/(\S+)`.*?```yaml\n(.*?)```", page.read_text(), re.DOTALL))
        for name, text in files.items():
            (folder / name).write_text(reduce(lambda old, edit: old.replace(*edit), edits.items(), text))

    def load(self, hostname):
        environ, now = {"EXPORTS": str(self.folder.parent)}, self.clock.now().wall
        result = load(str(self.folder), plugins=self.plugins, environ=environ, hostname=hostname, now=now)
        result.watched = ()
        return result

    def script(self, process):
        process.exit_code = int((process.job, process.at - DUE) in self.failures)
        if process.job == "morning-audit":
            process.lasts, read = 600, process.read

            async def read_at_the_end(stream):
                await process.wait()
                return await read(stream)

            process.read = read_at_the_end
            self.tasks.start_soon(self._audit, process)
        elif process.job == "sync":
            process.lasts = 0.5  # The audit begins before the sync of 07:00 has succeeded.

    async def _audit(self, process):
        command = process.machine.snapshot().jobs[process.job].command
        with patch.dict(os.environ, CRONSTABLE_JOB_NAME=process.job):
            process.exit_code, text = await type_in(process.machine, command.partition(" ")[2])
        process.stdout = text.encode()
        self.audits.append(text)
        process.end()

    async def rename(self, old, new):
        for path in self.folder.glob("*.yaml"):
            path.write_text(re.sub(rf"(name|after): {old}\b", rf"\1: {new}", path.read_text()))
        await self.nodes[0].reload()

    async def read_chat(self, day):
        """Return the job and the text of each message until a day's audit has ended."""
        node, end = self.nodes[0], at(day, 7) + 30
        while self.clock.now().wall < DUE + end:
            await anyio.sleep(1)
            if not ((seen := node.snapshot()).live or seen.retries or seen.waiting):
                node.pause()  # That saves the idle timers until the next run.
                await self.wait_until(min(end, min(filter(None, seen.next_fires.values())) - DUE))
                node.heal()
        found, self.messages, self.state_calls = map(template_variables, self.messages), [], []
        return [(each["name"], f"{each['subject']}\n{each['short_message']}") for each in found]


@pytest.mark.slow
@pytest.mark.parametrize(
    "edits",
    [FEWER_RUNS, FEWER_RUNS | RECIPE_OF_2_6, pytest.param({}, marks=pytest.mark.release)],
    ids=["fewer", "2.6", "all"],
)
@virtual
async def test_good_mornings_are_silent_and_a_failed_charge_is_reported_until_its_repair(tmp_path, edits):
    is_old = " --digest" in edits
    syncs = {("sync", second) for second in (at(1, 6, 30), at(3, 6, 55), at(5, 7), at(8, 6, 45))}
    async with Site(tmp_path / "site", edits, {*syncs, ("charge", at(10, 3))}).running() as site:
        node = await site.start("a")
        assert await site.read_chat(1) == []
        await site.rename("invoice", "bills")
        await site.rename("export", "upload")
        assert await site.read_chat(9) == []
        assert site.audits == ["0 to repair\n" if is_old else ""] * 9
        assert {(each.job, each.at - DUE) for each in site.starts if each.exit_code} == syncs
        assert "tick: checked since" in (await type_in(node, "audit")).text

        for day in 10, 11, 12:
            (text,) = (text for job, text in await site.read_chat(day) if job == "morning-audit")
            assert ": charge (1), receipts (1)\n" in text
            assert text.splitlines()[-1 if is_old else 0] == "2 to repair"
            commands = Result(1, text).commands
            assert commands[0] == "rerun charge --scheduled-at 2027-01-25T03:00:00+00:00"
            assert commands[1:] == ([] if is_old else ["rerun --to-repair"])
            assert is_old or "2 to repair" in (await type_in(node, "status")).text

        site.failures = ()
        assert (await type_in(node, commands[-1])).code == 0
        await anyio.sleep(30)
        assert "morning-audit" not in dict(await site.read_chat(13))
        assert "to repair" not in (await type_in(node, "status")).text
