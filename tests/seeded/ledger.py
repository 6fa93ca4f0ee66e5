"""What is to repair, by the manual's rules. It knows only the processes and what people did."""

from dataclasses import dataclass
from itertools import takewhile

from tests.daemons import REPORT

NOT_DONE = ("failed", "unknown", "missed", "blocked", "held", "paused")


@dataclass(frozen=True)
class Task:
    name: str
    parent: "Task | None" = None
    runs_all: bool = False
    repairs_pauses: bool = False
    holds: bool = False
    after_failures: int = 1

    @property
    def chain(self):
        """This job and its ancestors."""
        return [self, *(self.parent.chain if self.parent else ())]

    @property
    def needs_each(self):
        return any(each.runs_all for each in self.chain)

    def to_job(self, schedule):
        return {
            "name": self.name,
            "command": f"do {self.name}",
            "onlyIfLastSucceeded": self.holds,
            "alert": {"onMissed": True, "repeatAfter": 30, "afterFailures": self.after_failures, **REPORT},
            "monitor": {"url": {"value": f"https://{self.name}.example.org"}, "start": False, "untilRepaired": True},
            **({"after": self.parent.name} if self.parent else {"schedule": schedule}),
            **({"onMissed": "run-all"} if self.runs_all else {}),
            **({"onPaused": "repair"} if self.repairs_pauses else {}),
        }


def draw_tasks(rng):
    kinds = [
        {},
        {"after_failures": 2},
        {"holds": True},
        {"runs_all": True},
        {"runs_all": True, "holds": True},
        {"runs_all": True, "repairs_pauses": True},
    ]
    tasks = [Task(f"root{number}", **keys) for number, keys in enumerate(rng.sample(kinds, 3))]
    for number in range(3):
        tasks.append(Task(f"child{number}", rng.choice(tasks)))
    return tasks


class Ledger:
    """``paused`` and ``dismissed`` have pairs of a task and a night. ``outages`` has the nights without a daemon."""

    def __init__(self, tasks, processes):
        self.tasks, self.processes = tasks, processes
        self.nights, self.outages, self.paused, self.dismissed = [], set(), set(), set()

    def judge(self, task, night):
        if (task, night) in self.dismissed:
            return "dismissed"
        if runs := [each for each in self.processes if (each.job, each.at) == (task.name, night)]:
            return "unknown" if runs[-1].killed_by else "failed" if runs[-1].exit_code else "done"
        if (task, night) in self.paused:
            return "paused" if task.repairs_pauses else "left out"
        if task.parent:
            above = self.judge(task.parent, night)
            return above if above in ("dismissed", "left out") else "blocked"
        return "missed" if night in self.outages else "held" if task.needs_each else "left out"

    def list_to_repair(self, task):
        """Return the nights of a job that need a person."""
        fates = [(night, self.judge(task, night)) for night in self.nights]
        if task.needs_each:
            return [night for night, fate in fates if fate in NOT_DONE]
        since_success = takewhile(lambda pair: pair[1] not in ("done", "dismissed"), reversed(fates))
        streak = [night for night, fate in since_success if fate in NOT_DONE]
        return streak[:1] if len(streak) >= task.after_failures else []

    def list_all(self):
        return [(task, night) for task in self.tasks for night in self.list_to_repair(task)]

    def waits_for_a_check(self, task, night):
        """Return True if the night's run, or that of an ancestor, may have succeeded."""
        return any(self.judge(each, night) == "unknown" for each in task.chain)
