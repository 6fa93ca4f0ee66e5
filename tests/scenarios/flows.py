"""Jobs with parents and pools, and daemons that run them."""

from cronstable.api import make_judge, template_variables
from tests.daemons import DUE, REPORT, Fleet

HOURLY = "0 * * * *"
SETUPS = [(None, None), (None, "local"), ("claims", None), ("claims", "shared")]
LASTING = SETUPS[1:]


def job(name, schedule=HOURLY, **keys):
    timing = {} if schedule is None else {"schedule": schedule}
    return {"name": name, "command": "true", **timing, **keys}


def child(name, *parents, **keys):
    return job(name, None, after=list(parents), **keys)


class Flow(Fleet):
    """``lengths`` gives the seconds of each job's runs, and ``bad`` the attempts that fail."""

    def __init__(self, *jobs, lengths=(), bad=(), **keys):
        super().__init__(*jobs, at=DUE - 20, lasts=10, **keys)
        self.lengths, self.bad = dict(lengths), set(bad)

    def script(self, process):
        process.lasts = self.lengths.get(process.job, self.lasts)
        process.exit_code = int((process.job, process.attempt) in self.bad)

    @property
    def timeline(self):
        return [(start.job, round(start.when - DUE)) for start in self.starts]

    @property
    def most_at_once(self):
        spans = [(start.when, start.ended_at or float("inf")) for start in self.starts]
        return max(sum(since <= at < until for since, until in spans) for at, _ in spans)


def list_skips(node, name):
    return [(row.skip_reason, row.skip_detail) for row in node.get_rows(name) if row.key.scheduled_at == DUE]


ALERT = {"onMissed": True, **REPORT}
CLUSTER = {"election": "claims", "state": "shared"}


class Site(Flow):
    async def start_all(self, names="ab"):
        return [await self.start(name) for name in names]

    async def judge(self, name):
        """Return the job's health, on which all running nodes must agree."""
        found = set()
        for node in (node for node in self.nodes if node.is_running):
            await node.snapshot().cluster_runs.refresh(name)
            found.add(make_judge(snapshot := node.snapshot(), None).judge(snapshot.jobs[name]).name)
        (health,) = found
        return health

    @property
    def subjects(self):
        return [template_variables(message)["subject"] for message in self.messages]
