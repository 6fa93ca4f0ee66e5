"""What is to repair, by the manual's rules. It knows only the processes and what people did."""

from dataclasses import dataclass

from tests.daemons import REPORT

NOT_DONE = ("failed", "unknown", "missed", "blocked", "held", "paused")


@dataclass(frozen=True)
class Task:
    name: str
    parent: Task | None = None
    runs_all: bool = False
    skips_pauses: bool = False
    holds: bool = False
    after_failures: int = 1

    @property
    def repairs_pauses(self):
        return self.parent.repairs_pauses if self.parent else self.runs_all and not self.skips_pauses

    @property
    def chain(self):
        """This job and its ancestors."""
        return [self, *(self.parent.chain if self.parent else ())]

    @property
    def needs_each(self):
        return any(each.runs_all for each in self.chain)

    def to_job(self, schedule, names, zone):
        """``names`` has the present name of each task. No failure is retried, because all have the exit code 1."""
        retry = {"maximumRetries": 2, "exceptExitCodes": [1]}
        return {
            "name": names[self],
            "command": f"do {self.name}",
            "onlyIfLastSucceeded": self.holds,
            "alert": {"onMissed": True, "repeatAfter": 30, "afterFailures": self.after_failures, **REPORT},
            "monitor": {"url": {"value": f"https://{self.name}.example.org"}, "start": False, "untilRepaired": True},
            **({"after": names[self.parent]} if self.parent else {"schedule": schedule, "timezone": zone}),
            **({"onFailure": {"retry": retry}} if self.after_failures > 1 else {}),
            **({"onMissed": "run-all"} if self.runs_all else {}),
            **({"onPaused": "skip"} if self.skips_pauses else {}),
        }


def draw_tasks(rng, children):
    kinds = [
        {},
        {"holds": True},
        {"runs_all": True},
        {"runs_all": True, "holds": True},
        {"runs_all": True, "skips_pauses": True},
    ]
    tasks = [
        Task(f"root{number}", **keys) for number, keys in enumerate([*rng.sample(kinds, 2), {"after_failures": 2}])
    ]
    for number in range(children):
        tasks.append(Task(f"child{number}", rng.choice(tasks)))
    return tasks


class Ledger:
    """``paused`` and ``dismissed`` have pairs of a task and a night. ``outages`` has the nights without a daemon."""

    def __init__(self, tasks, processes):
        self.tasks, self.processes = tasks, processes
        self.nights, self.outages, self.paused, self.dismissed = [], set(), set(), set()
        self.rerun_late = set()  # the pairs that were rerun after a newer night had gone wrong too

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
        streak = self.list_streak(task)
        return streak[:1] if len(streak) >= task.after_failures else []

    def list_streak(self, task):
        """Return the nights that have gone wrong in a row, newest first. The rerun of an older night ends nothing."""
        streak = []
        for night in reversed(self.nights):
            fate = self.judge(task, night)
            if fate in NOT_DONE or (task, night) in self.rerun_late:
                streak.append(night)
            elif fate in ("done", "dismissed"):
                break
        return streak

    def list_all(self):
        return [(task, night) for task in self.tasks for night in self.list_to_repair(task)]

    def waits_for_a_check(self, task, night):
        """Return True if the night's run, or that of an ancestor, may have succeeded."""
        if not task.needs_each and self.judge(task, night) == "missed":  # The list names the last run before a miss.
            runs = (each for each in self.list_streak(task) if self.judge(task, each) != "missed")
            night = next(runs, night)
        return any(self.judge(each, night) == "unknown" for each in task.chain)
