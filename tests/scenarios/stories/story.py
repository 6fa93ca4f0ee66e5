"""Plays the stories of one event on one set-up. Each story has its own nightly job, so they can share the daemons.

In every story, a manual run of the job is active on the leader from second ``BUSY`` to ``FREE``. At second 0, another
start wants its turn.
"""

from functools import partial
from itertools import product

import anyio

from cronstable.api import CancelRun, Done, Pause, RerunOccurrence, Resume, StartRun, Verdict
from cronstable.model.decision import is_missed
from cronstable.model.events import Decided
from cronstable_daemon.engine.missed.rules.missed import compute_catch_up_delay
from tests.daemons import DUE, REPORT, Fleet
from tests.gossip import Gossip
from tests.setups import WITH_SERVERS

SETUPS = ALONE, SHARED, LEASE, GOSSIP = "One daemon", "Lease, shared state store", "Lease, no state store", "Gossip"
POLICIES = ("Allow", "Forbid", "Queue", "Replace")
BUSY, EVENT, FREE, RESUME, END = -10, 10, 25, 40, 65
OWN_TIMES = {"schedule": 0, "manual": 3600, "rerun": -30, "retry": -30, "repeat": -45, "catch-up": -105}
"""The second of each cause's occurrence."""
GROUPS = (("schedule", "manual", "rerun", "retry"), ("repeat",), ("catch-up",))
"""The causes that can share their daemons. A repeat needs a crash, and a catch-up needs an outage."""
CATCH_UP_DELAY = 5
KEYS = {
    "retry": {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 29, "maximumDelay": 29}}},
    "repeat": {"onUnfinishedClaim": "rerun"},
    "catch-up": {"onMissed": "run-once"},
}
EVENTS = {
    "nothing": {},
    "cancel": {EVENT: "cancel"},
    "pause": {EVENT: "pause", RESUME: "resume"},
    "stop before": {BUSY + 2: "stop"},
    "stop before, cancel": {BUSY + 2: "stop", EVENT: "cancel"},
    "stop after": {EVENT: "stop"},
}
"""What an operator does, by second. ``stop`` ends the leader in order, so that it waits for its run."""


def make_fleet(setup, jobs, at):
    """``setup`` is a column of the guarantees page, or one of the set-ups that the column ``SHARED`` stands for."""
    if setup in WITH_SERVERS:
        return setup(*jobs, at=at, ttl=5)
    if setup == GOSSIP:
        return Gossip(*jobs, state="local", at=at, interval=10, timeout=4)
    state = {ALONE: "local", SHARED: "shared", LEASE: None}[setup]
    return Fleet(*jobs, election=None if setup == ALONE else "claims", state=state, at=at)


def make_job(cause, policy):
    minute, second = divmod(OWN_TIMES[cause] % 86_400 + 8 * 3600, 60)
    name = f"{cause}-{policy}"
    return {
        "name": name,
        "command": "true",
        "schedule": f"{second} {minute % 60} {minute // 60 % 24} * * * *",
        "concurrencyPolicy": policy,
        "params": {"PART": {"default": "all"}},
        "alert": {"onMissed": True, **REPORT},
        "onPermanentFailure": REPORT,
        # Each catch-up is delayed for long enough that it can be paused.
        "catchupJitterSeconds": round(CATCH_UP_DELAY / compute_catch_up_delay(name, 1)) if cause == "catch-up" else 0,
        **KEYS.get(cause, {}),
    }


class Stories:
    def __init__(self, setup, causes):
        self.setup, self.causes = setup, causes
        self.jobs = {(cause, policy): make_job(cause, policy) for cause, policy in product(causes, POLICIES)}
        jobs, at = self.jobs.values(), DUE + min(OWN_TIMES[cause] for cause in causes) - 18
        self.fleet = make_fleet(setup, jobs, at)
        self.fleet.script = self._script
        self.refused, self.cancelled = set(), set()

    def _script(self, process):
        cause, is_first = process.job.rpartition("-")[0], process.when < DUE + BUSY
        process.lasts = FREE - BUSY if process.env["PART"] == "busy" else 1
        if is_first and cause == "repeat":
            process.lasts = 1000
        process.exit_code = int(is_first)

    async def play(self, event):
        """Return what has become of the start, by cause and policy."""
        async with self.fleet.running() as fleet:
            # A lease needs a third node only to give a command while the first one stops.
            count = 1 if self.setup == ALONE else 3 if self.setup == GOSSIP or "," in event else 2
            for name in "abc"[:count]:
                await fleet.start(name)
            await self._prepare()
            steps = {BUSY: "occupy", 0: "arrive", **EVENTS[event]}
            for second in sorted(steps):
                await fleet.wait_until(second)
                await getattr(self, steps[second])()
            await fleet.wait_until(END)
            return {story: self._judge(job["name"]) for story, job in self.jobs.items()}

    # -- the nodes

    @property
    def up(self):
        return [node for node in self.fleet.nodes if node.is_running and not node.snapshot().stopping]

    @property
    def leader(self):
        """The node that starts the jobs. While a single daemon stops, that is still the old one."""
        return next((node for node in self.up if node.leads), self.fleet.nodes[-1])

    @property
    def follower(self):
        return next((node for node in reversed(self.up) if node is not self.leader), self.leader)

    async def _do(self, node, make, causes):
        """Give a command for each job of these causes, all at once. Return the jobs for which it is done."""
        done = set()

        async def do(name):
            if isinstance(await node.do(make(name)), Done):
                done.add(name)

        async with anyio.create_task_group() as tasks:
            for (cause, _), job in self.jobs.items():
                if cause in causes:
                    tasks.start_soon(do, job["name"])
        return done

    # -- the steps

    async def _prepare(self):
        """Bring about a repeat or a catch-up. A pause holds it until second 0."""
        if "repeat" in self.causes:
            await self.fleet.wait_until(OWN_TIMES["repeat"] + 2)
            await self.pause()
            await anyio.sleep(2)
            (leader := self.leader).kill()
            await self.fleet.start(leader.name)
        if "catch-up" in self.causes:
            await self.fleet.wait_until(OWN_TIMES["catch-up"] - 5)
            # Gossip catches up only if a node that stayed up can rule out a start.
            down = self.up[1:] if self.setup == GOSSIP else self.up
            for node in down:
                await node.stop()
            await self.fleet.wait_until(-30)
            for node in down:
                await self.fleet.start(node.name)
            await anyio.sleep(1)
            await self.pause()

    async def occupy(self):
        done = await self._do(self.leader, lambda name: StartRun(name, params=(("PART", "busy"),)), self.causes)
        assert len(done) == len(self.jobs)

    async def arrive(self):
        done = await self._do(self.leader, StartRun, ["manual"])
        done |= await self._do(self.leader, partial(RerunOccurrence, force=True), ["rerun"])
        self.refused = {job["name"] for (cause, _), job in self.jobs.items() if cause in ("manual", "rerun")} - done
        await self._do(self.leader, Resume, ["repeat", "catch-up"])

    async def cancel(self):
        self.cancelled = await self._do(self.follower, CancelRun, self.causes)

    async def pause(self):
        await self._do(self.leader, lambda name: Pause(name, DUE + 3000), self.causes)

    async def resume(self):
        await self._do(self.leader, Resume, self.causes)

    async def stop(self):
        """Stop the leader, and start it again once it has exited."""

        async def restart(node):
            await node.stop()
            await self.fleet.start(node.name)

        self.fleet.tasks.start_soon(restart, self.leader)

    # -- the result

    def has_ended_busy_runs(self):
        """Return True if a signal has ended every run that the starts had to respect."""
        return all(each.killed_by for each in self.fleet.starts if each.env["PART"] == "busy")

    def _judge(self, job):
        busy, *others = (each for each in self.fleet.starts if each.job == job and each.when >= DUE + BUSY)
        assert len(others) <= 1, "the job was started twice"
        if not others:
            return "refused" if job in self.refused else self._explain(job)
        (run,) = others
        if run.when < busy.ended_at:
            return "beside"
        if busy.ended_at < DUE + EVENT:
            return "replaces"
        return "waits" if run.when < DUE + RESUME else "later"

    def _explain(self, job):
        """Return how an operator learns that a start will not happen."""
        events = (each.record for node in self.fleet.nodes for each in node.events if isinstance(each, Decided))
        final = (each for each in events if each.job == job and each.decided_at >= DUE + BUSY and not each.provisional)
        skips = {each.decision.reason for each in final if each.decision.verdict is Verdict.SKIP}
        if any(map(is_missed, skips)):
            return "missed"
        if "concurrency-forbid" in skips:
            return "skipped"
        reports = (each for each in self.fleet.messages if each.job.name == job and each.event == "onPermanentFailure")
        if job.startswith("retry") and any(reports):
            return "given-up"
        return "cancelled" if job in self.cancelled else "lost"
