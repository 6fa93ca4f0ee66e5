"""The judges. Each reads the evidence of the same run, if it holds for the plan.

A rule yields a kind and a text for each finding, and may add the name of an excuse.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from tests.seeded.excuses.flow import excuse_promise
from tests.seeded.judges import audit, gossip, nights, orderly, outages, repairs, windows
from tests.seeded.judges.flow import order, pools, waits
from tests.seeded.judges.promises import lateness, occurrences, operator, results, stores
from tests.seeded.plan import TTL, WHOLE_HISTORY, WINDOW


@dataclass(frozen=True)
class Finding:
    """A broken rule. It fails the seed, unless ``excuse`` names the limit of a promise that explains it."""

    judge: str
    kind: str
    text: str
    excuse: str | None = None

    def __str__(self):
        return f"{self.kind} ({self.judge}): {self.text}" + (f" [excused: {self.excuse}]" if self.excuse else "")


@dataclass(frozen=True)
class Judge:
    name: str
    holds: Callable
    rules: tuple[Callable, ...]

    def find(self, evidence):
        """Return the findings, including the excused ones."""
        if not self.holds(evidence.plan):
            return []
        found = [Finding(self.name, *each) for rule in self.rules for each in rule(evidence)]
        return [replace(each, excuse=each.excuse or excuse_promise(evidence, each)) for each in found]


def _has_promises(plan):
    """Their bounds are those of the short lease. They need every row, and would take a repair for a second start."""
    is_short = (plan.ttl, plan.window, plan.history) == (TTL, WINDOW, WHOLE_HISTORY)
    return is_short and plan.election != "gossip" and not plan.has_event("repair") and not plan.maintenance


def _has_endless_graph(plan):
    return plan.last is None and any(job.flow for job in plan.jobs) and not plan.maintenance


def _is_orderly(plan):
    return orderly.holds(plan) and not plan.maintenance


PROMISES = Judge(
    "promises",
    _has_promises,
    (
        occurrences.judge_starts,
        occurrences.judge_fates,
        lateness.judge_lateness,
        lateness.judge_single_window,
        lateness.judge_missed_runs,
        results.judge_reports,
        results.judge_retries,
        stores.judge_clocks,
        stores.judge_log_room,
        stores.judge_rollbacks,
        stores.judge_blocked_leaders,
        operator.judge_pauses,
        operator.judge_drains,
        operator.judge_cancellations,
    ),
)
FLOW = Judge(
    "flow",
    _has_endless_graph,
    (
        pools.judge_limits,
        pools.judge_refusals,
        pools.judge_queues,
        pools.judge_deadlines,
        partial(lateness.judge_missed_runs, reasons={"wait-expired", "missed-by-rule", "wait-abandoned"}),
        order.judge_order,
        order.judge_skips,
        waits.judge_idle_waits,
        waits.judge_ended_waits,
        waits.judge_survival,
        waits.judge_reruns,
    ),
)
PATIENT = (PROMISES, FLOW)
"""The judges that can prolong a run, because a message that they miss may still come."""
OTHERS = (
    Judge("daemons", lambda _: True, (occurrences.judge_daemons,)),
    Judge("audit", lambda _: True, (audit.judge_account,)),
    Judge("orderly", _is_orderly, (orderly.judge_work, orderly.judge_starts, audit.judge_standings)),
    Judge("nights", nights.holds, (nights.judge_nights, audit.judge_nights)),
    Judge("outages", outages.holds, (outages.judge_starts,)),
    Judge("gossip", lambda plan: plan.election == "gossip", (gossip.judge_losses, gossip.judge_rollout)),
    Judge("repairs", lambda plan: plan.has_event("repair"), (repairs.judge_repairs,)),
    Judge("windows", lambda plan: plan.maintenance, (windows.judge_starts, windows.judge_rare_jobs)),
)
JUDGES = (*PATIENT, *OTHERS)


def judge(evidence, judges=JUDGES):
    return [finding for each in judges for finding in each.find(evidence)]
