"""The command line: run seeds and count their findings, or print all that happened in one."""

import argparse
import gc
import logging
import sys
import time
from collections import Counter, defaultdict

from tests.fates import excused
from tests.fates.evidence import show_time
from tests.fates.flow import plan as flow_plan
from tests.fates.flow.run import run_plan
from tests.fates.plan import KINDS, ON_REQUEST, SETUPS, draw_plan
from tests.fates.plan_text import format_plan, read_rare_cases


def list_timeline(evidence, job=""):
    """Return a line for each thing that happened, in order. ``job`` leaves out the runs and rows of other jobs."""
    events = []
    for each in evidence.episodes:
        what = " ".join(filter(None, (each.kind, each.job, each.note, f"{each.amount:+g} s" * (each.kind == "clock"))))
        events += [(each.start, each.nodes, f"FAULT   {what}"), (each.end, each.nodes, f"HEALED  {what}")]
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
    reasons = {}
    for each in getattr(evidence, "sightings", ()):
        what = f"{each.wait.job}@{show_time(each.wait.scheduled_at)}#{each.wait.attempt}"
        if job in what and reasons.get((each.life, what)) != each.wait.reason:
            reasons[each.life, what] = each.wait.reason
            events.append((each.at, each.life.node, f"waits   {what} {each.wait.reason}"))
    return [f"{show_time(at):>8} {node:3} {text}" for at, node, text in sorted(events, key=lambda event: event[0])]


def _parse_seeds(text):
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _parse_arguments():
    kinds = sorted({kind for each in (*KINDS.values(), *ON_REQUEST.values()) for kind in each})
    parser = argparse.ArgumentParser(prog="python -m tests.fates", description=__doc__)
    parser.add_argument("--setup", choices=(*SETUPS, "all"), default="both")
    parser.add_argument("--seeds", "--seed", type=_parse_seeds, default=range(20), help="a seed, or FIRST-LAST")
    parser.add_argument("--flow", action="store_true", help="draw jobs with pools and parents")
    parser.add_argument("--faults", help=f"draw only these: none, or some of {','.join(kinds)}")
    parser.add_argument("--case", help="run the plans of rare_cases.yaml whose name contains this, instead of seeds")
    parser.add_argument("--print-plan", action="store_true", help="only print the plans, for rare_cases.yaml")
    parser.add_argument("--kinds", help="show only the findings of these kinds")
    parser.add_argument("--first", type=int, default=3, help="how many seeds of each kind of finding to show")
    parser.add_argument("--excused", action="store_true", help="show the excused findings too")
    parser.add_argument("--verbose", action="store_true", help="print the plan, the timeline and all findings")
    parser.add_argument("--job", default="", help="limit the timeline to the jobs whose name contains this")
    parser.add_argument("--write-excused", action="store_true", help="only rewrite excused.yaml from the seeds of CI")
    arguments = parser.parse_args()
    arguments.faults = arguments.faults and arguments.faults.split(",")
    if unknown := set(arguments.faults or ()) - {"none", *flow_plan.COMMANDS, *kinds}:
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    if arguments.flow and arguments.setup not in (*flow_plan.SETUPS, "all"):
        parser.error(f"--flow supports these set-ups: {', '.join(flow_plan.SETUPS)}")
    return arguments


def _write_excused():
    counts = {}
    for setup, seed, flow in excused.list_seeds_in_ci():
        _, findings = run_plan((flow_plan.draw_plan if flow else draw_plan)(setup, seed))
        counts[excused.name_seed(setup, seed, flow=flow)] = excused.count_excuses(findings)
    before = sum((Counter(each) for each in excused.read_counts().values()), Counter())
    after = sum(counts.values(), Counter())
    excused.FILE.write_text(excused.format_counts(counts))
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
    supported = flow_plan.SETUPS if arguments.flow else SETUPS
    setups = supported if arguments.setup == "all" else [arguments.setup]
    draw = flow_plan.draw_plan if arguments.flow else draw_plan
    plans = [draw(setup, seed, arguments.faults) for setup in setups for seed in arguments.seeds]
    if arguments.case and not (plans := [plan for name, plan in read_rare_cases().items() if arguments.case in name]):
        return f"no name in rare_cases.yaml contains {arguments.case!r}"
    if arguments.print_plan:
        print(*(format_plan(f"{plan.setup} {plan.seed}", plan) for plan in plans), sep="\n", end="")
        return 0
    counts, examples, failed = Counter(), defaultdict(dict), 0
    for plan in plans:
        evidence, findings = run_plan(plan)
        findings = [each for each in findings if not arguments.kinds or each.kind in arguments.kinds.split(",")]
        failed += any(not each.excuse for each in findings)
        findings = [each for each in findings if arguments.excused or not each.excuse]
        if arguments.verbose:
            print(*plan.jobs, *plan.faults, *list_timeline(evidence, arguments.job), *findings, sep="\n")
        for each in findings:
            kind = (each.promise, each.kind + (f" [{each.excuse}]" if each.excuse else ""))
            counts[kind] += 1
            examples[kind].setdefault(f"{plan.setup}:{plan.seed}", each)
    for kind, found in sorted(examples.items()):
        print(f"{kind[1]}: {counts[kind]} in {len(found)} seeds ({' '.join(list(found)[:12])})")
        for each in list(found.values())[: arguments.first]:
            print(f"    {each}")
    print(f"{failed} of {len(plans)} seeds have findings; {time.process_time() / len(plans):.2f} CPU seconds per seed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
