"""Plays one ordinary event for many facts at once. Each fact has its own job, so the facts can share the daemons.

All times are seconds after ``DUE``. A fact comes about before ``EVENT``. Nothing may be due from then until ``AFTER``,
because a single daemon waits for its runs when it stops.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from unittest.mock import patch

import anyio
from msgspec.structs import replace

from cronstable.api import template_variables
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.features.cron_lines import watch
from cronstable_daemon.system_cron.duplicates import Duplicate
from tests.daemons import DUE
from tests.scenarios.paging_site import add_pager
from tests.setups import Guide, MachineOnDatabase, OneMachine

BEGIN, EVENT, AFTER, END = -90, 70, 150, 310
KILL_TIMEOUT = 30
ENVIRON = {"PAGER": "unused"}


@dataclass(frozen=True, eq=False)
class Fact:
    """Something that the daemons remember. ``fact`` in ``facts.py`` describes the fields."""

    probe: Callable
    keys: dict
    others: tuple
    sections: dict
    setup: type | None


class Pair(Guide):
    machines = "ab"


def at(*seconds):
    """Return a schedule with these times."""
    clock_times = (divmod(8 * 3600 + second, 60) for second in seconds)
    return [f"{second} {minute % 60} {minute // 60} * * * *" for minute, second in clock_times]


class Subject:
    """The job of one fact, under whichever name it has now."""

    def __init__(self, site, fact):
        self.site, self.fact, self.wait_until = site, fact, site.wait_until
        self.first_name = fact.probe.__name__
        self.keys = {"name": self.first_name, "command": self.first_name, **fact.keys}

    @property
    def name(self):
        return self.keys["name"]

    @property
    def names(self):
        return {self.first_name, self.name}

    @property
    def node(self):
        """The leader, or the only daemon."""
        nodes = self.site.running_nodes
        return next((node for node in nodes if node.leads), nodes[-1])

    @property
    def runs(self):
        return [process for process in self.site.starts if process.job in self.names]

    @property
    def starts(self):
        """The second at which each run began."""
        return [round(process.when - DUE) for process in self.runs]

    @property
    def messages(self):
        """The kind of each alert, and the hook of each other report."""
        own = (each for each in self.site.messages if getattr(each, "job", None) and each.job.name in self.names)
        return [template_variables(each)["alert"] or each.event for each in own]

    @property
    def pages(self):
        return [action for name, action in self.site.pages if name in self.names]

    async def wait_for_store(self):
        """Wait until ``AFTER``, and then for the end of an outage."""
        await self.wait_until(AFTER)
        await until(lambda: not self.node.snapshot().state.error, within=30, every=5, what="the store")

    def plan(self, *runs, job=None):
        """Give the next runs of this job, or of another, their ``lasts`` and ``exit_code``. Others succeed at once."""
        self.site.plans[job or self.first_name] = list(runs)


class Story:
    def __init__(self, setup, facts):
        self.site = site = setup(at=DUE + BEGIN, defaults={"killTimeout": KILL_TIMEOUT})
        add_pager(site)
        site.script, site.plans = self._script, {}
        site.clock_moves = True
        self.subjects = [Subject(site, fact) for fact in facts]
        for fact in facts:
            site.sections.update(fact.sections)
        self._write_jobs()

    def _write_jobs(self):
        # With a timeout of their own, the other jobs stay the same at an edit of ``defaults``.
        others = [{"killTimeout": KILL_TIMEOUT, **job} for each in self.subjects for job in each.fact.others]
        self.site.jobs = [*(dict(each.keys) for each in self.subjects), *others]

    def _script(self, process):
        first_name = process.job.removesuffix("-renamed")
        if planned := self.site.plans.get(first_name):
            vars(process).update(planned.pop(0))

    async def play(self, event):
        """Return the result of each fact's probe, or its exception."""
        results = {}

        async def probe(subject):
            try:
                results[subject.fact] = await subject.fact.probe(subject)
            except Exception as error:  # noqa: BLE001 - it fails the test of this fact, and no other
                results[subject.fact] = error

        async with self.site.running() as site, anyio.create_task_group() as probes:
            await site.start_all()
            await site.wait_for_leader()
            for subject in self.subjects:
                probes.start_soon(probe, subject)
            await site.wait_until(EVENT)
            await event(self)
            assert site.clock.now().wall < DUE + AFTER, "a run has delayed the event"
        return results

    # -- the events

    async def restart(self):
        (node,) = self.site.running_nodes
        await self.site.restart(node)

    async def restart_in_outage(self):
        """Restart while the state store is down. It is back only after the jobs of ``AFTER`` were due."""
        (old,) = self.site.running_nodes
        await old.stop()
        node = await self.site.start(old.name, wait=0)
        if not node.state_down:  # A set-up may have a longer outage of its own.
            node.state_down = True
            self.site.tasks.start_soon(self._end_outage, node)

    async def _end_outage(self, node):
        await self.site.wait_until(AFTER + 2)
        assert node.snapshot().state.info is None, "the store has answered"
        node.state_down = False

    async def change_leader(self):
        """Stop the leader in order. It finishes its runs while the other node leads."""
        former = await self.site.wait_for_leader()
        former.request_stop()
        await anyio.sleep(5)
        assert await self.site.wait_for_leader() is not former

    async def edit_texts(self):
        for subject in self.subjects:
            subject.keys.update(description="edited", tags=["edited"])
            if "alert" in subject.keys:
                subject.keys["alert"] = {**subject.keys["alert"], "report": {"shell": {"command": "edited"}}}
        await self._reload()

    async def edit_timeouts(self):
        self.site.sections["defaults"] = {"killTimeout": 2 * KILL_TIMEOUT}
        for subject in self.subjects:
            subject.keys["executionTimeout"] = 3600
        await self._reload()

    async def rename(self):
        for subject in self.subjects:
            subject.keys["name"] += "-renamed"
        await self._reload()

    async def leave_out(self):
        """Restart as ``--keep-going`` does when the jobs' file has an error, and repair the file with a reload."""
        site, load = self.site, self.site.load

        def load_the_rest(hostname):
            result = load(hostname)
            result.config = replace(result.config, lacks_jobs=True)
            return result

        site.jobs = [{"name": "rest", "command": "rest", "schedule": "@manual"}]
        with patch.object(site, "load", load_the_rest):
            await self.restart()
            await anyio.sleep(10)
        await self._reload()

    async def forget(self):
        """Replace the machine by one with empty stores and a new boot. This is no ordinary event."""
        (node,) = self.site.running_nodes
        node.kill()
        self.site.stores.clear()
        self.site.disks.clear()
        self.site.boot_id = "b0070002"
        await self.site.start(node.name)

    async def _reload(self):
        self._write_jobs()
        for node in self.site.running_nodes:
            before = node.snapshot().jobs
            await node.reload()
            await anyio.sleep(1)
            assert node.snapshot().jobs != before, "the edit was not loaded"


def observe(fact, event, facts):
    """Return what becomes of a fact at an event. The story is played once for all ``facts`` of the same set-up."""
    of_event = {Story.change_leader: Pair, Story.restart_in_outage: MachineOnDatabase}
    setup = fact.setup or of_event.get(event, OneMachine)
    results = _play(setup, event, tuple(each for each in facts if each.setup is fact.setup))
    result = results if isinstance(results, Exception) else results[fact]
    if isinstance(result, Exception):
        raise result
    return result


def _find_duplicates(jobs, machine, host):
    """Stand in for crontabs in which the line of each imported job is active."""
    return [Duplicate(job, job.options.imported_from["crontab"], 1) for job in jobs if job.options.imported_from]


@cache
def _play(setup, event, facts):
    try:
        with patch.dict(os.environ, ENVIRON), patch.object(watch, "find_duplicates", _find_duplicates):
            return run_virtual(lambda: Story(setup, facts).play(event))
    except Exception as error:  # noqa: BLE001 - each test of the story raises it, without playing the story again
        return error
