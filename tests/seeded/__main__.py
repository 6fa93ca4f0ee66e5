"""The command line: run seeds and count their findings, or print all that happened in one."""

import argparse
import gc
import logging
import sys
import time
from collections import Counter, defaultdict

from tests.seeded import excused
from tests.seeded.draw import draw_plan, draw_window, get_mix
from tests.seeded.draw.faults import KINDS, MANUAL, ON_REQUEST
from tests.seeded.evidence import show_time
from tests.seeded.plan_text import format_plan, read_rare_cases
from tests.seeded.run import run_plan


def list_timeline(evidence, job=""):
    """Return a line for each thing that happened, in order. ``job`` leaves out the runs and rows of other jobs."""
    events = []
    for each in evidence.episodes:
        what = " ".join(filter(None, (each.kind, each.job, each.note, f"{each.amount:+g} s" * (each.kind == "clock"))))
        events += [(each.start, each.nodes, f"BEGIN   {what}"), (each.end, each.nodes, f"END     {what}")]
    for life in evidence.lives:
        events.append((life.start, life.node, "BOOT" + f"    as {life.hostname}" * (life.hostname != life.node)))
        if life.end <= evidence.end:
            events.append((life.end, life.node, "KILLED" if life.killed else "EXITED"))
        lines = (line for line in life.lines if job in line[2] or not line[2].startswith("job "))
        events += [(at, life.node, f"log     {logging.getLevelName(level)} {text}") for at, level, text in lines]
        before = (False, None)
        for at, *now in life.samples:
            if tuple(now) != before:
                events.append((at, life.node, f"status  leads={now[0]} blocked={now[1]}"))
            before = tuple(now)
    for run in evidence.runs:
        if job in run.job.name:
            facts = f"exit {run.code}{' late' * run.catch_up}{' unclaimed' * (not run.claimed)}"
            events.append((run.start, run.life.node, f"start   {run} {facts}"))
    events += [(row.made, row.life.node, f"row     {row}") for row in evidence.rows if job in row.job]
    for message in evidence.messages:
        if job in (key := message.record.key).job:
            what = f"{key.job}@{show_time(key.scheduled_at)}#{key.attempt} {message.record.outcome} {key.run_id}"
            events.append((message.at, message.life.node, f"message {message.event} {what}"))
    for each in evidence.requests:
        answer = f"{each.answer} {getattr(each.answer, 'message', None) or ''}"
        events += [
            (each.start, each.life.node, f"command {each.command}"),
            (each.end, each.life.node, f"answer  {answer}"),
        ]
    reasons = {}
    for each in evidence.sightings:
        what = f"{each.wait.job}@{show_time(each.wait.scheduled_at)}#{each.wait.attempt}"
        if job in what and reasons.get((each.life, what)) != each.wait.reason:
            reasons[each.life, what] = each.wait.reason
            events.append((each.at, each.life.node, f"waits   {what} {each.wait.reason}"))
    return [f"{show_time(at):>8} {node:3} {text}" for at, node, text in sorted(events, key=lambda event: event[0])]


def _parse_arguments():
    kinds = sorted({ON_REQUEST, *MANUAL, *(kind for each in KINDS.values() for kind in each)})
    parser = argparse.ArgumentParser(prog="python -m tests.seeded", description=__doc__)
    parser.add_argument("--seeds", type=excused.parse_seeds, default=range(25), help="a seed, or FIRST-LAST")
    parser.add_argument("--only", default="", help="run only the seeds with this set-up, jobs or events")
    parser.add_argument("--faults", help=f"draw only these for endless jobs: none, or some of {','.join(kinds)}")
    parser.add_argument(
        "--windows", action="store_true", help="add a maintenance window to the plans that can have one"
    )
    parser.add_argument("--case", help="run the plans of rare_cases.yaml whose name contains this, instead of seeds")
    parser.add_argument("--print-plan", action="store_true", help="only print the plans, for rare_cases.yaml")
    parser.add_argument("--excused", action="store_true", help="show the excused findings too")
    parser.add_argument("--verbose", action="store_true", help="print the plan, the timeline and all findings")
    parser.add_argument("--job", default="", help="limit the timeline to the jobs whose name contains this")
    parser.add_argument("--write-excused", action="store_true", help="only rewrite excused.yaml")
    arguments = parser.parse_args()
    arguments.faults = arguments.faults and arguments.faults.split(",")
    if unknown := set(arguments.faults or ()) - {"none", *kinds}:
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    return arguments


def _select_plans(arguments):
    if arguments.case is not None:
        return {name: plan for name, plan in read_rare_cases().items() if arguments.case in name}
    plans = (draw_plan(seed, arguments.faults) for seed in arguments.seeds)
    if arguments.windows:
        plans = filter(None, map(draw_window, plans))
    named = {f"seed {plan.seed} {plan.setup} {' '.join(get_mix(plan.seed)[:2])}": plan for plan in plans}
    return {name: plan for name, plan in named.items() if set(arguments.only.split()) <= set(name.split())}


def _write_excused():
    counts = {seed: excused.count_excuses(run_plan(draw_plan(seed))[1]) for seed in excused.COUNTED_SEEDS}
    before, after = (sum(map(Counter, each.values()), Counter()) for each in (excused.read_counts(), counts))
    excused.write_counts(counts)
    for excuse in sorted(before | after):
        if before[excuse] != after[excuse]:
            print(f"{excuse}: from {before[excuse]} to {after[excuse]}")
    print(f"{after.total()} excused findings in {len(counts)} seeds; there were {before.total()}")


def main():
    arguments = _parse_arguments()
    logging.root.addHandler(logging.NullHandler())
    gc.set_threshold(20_000, 20, 20)
    if arguments.write_excused:
        return _write_excused()
    if not (plans := _select_plans(arguments)):
        return "no plan is selected"
    if arguments.print_plan:
        print(*(format_plan(*each) for each in plans.items()), sep="\n", end="")
        return 0
    failed, excuses = 0, Counter()
    for name, plan in plans.items():
        evidence, findings = run_plan(plan)
        failed += any(not each.excuse for each in findings)
        findings = [each for each in findings if arguments.excused or not each.excuse]
        excuses += excused.count_excuses(findings)
        if arguments.verbose:
            print(format_plan(name, plan), *list_timeline(evidence, arguments.job), *findings, sep="\n")
        kinds = defaultdict(list)
        for each in findings:
            kinds[each.kind, each.excuse].append(each)
        for first, *others in kinds.values():
            print(f"{name}: {first}" + f" (and {len(others)} more)" * bool(others), flush=True)
    for excuse, count in excuses.most_common():
        print(f"{count:7} {excuse}")
    print(f"{failed} of {len(plans)} plans have findings; {time.process_time() / len(plans):.2f} CPU seconds for each")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
