"""The command line: run seeds and count their findings, or print all that happened in one."""

import argparse
import gc
import logging
import sys
import time
from collections import defaultdict

from tests.fates.__main__ import _parse_seeds, list_timeline
from tests.ordinary.plan import draw_plan, draw_rare_plan
from tests.ordinary.run import run_pair


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.ordinary", description=__doc__)
    parser.add_argument("--seeds", "--seed", type=_parse_seeds, default=range(20), help="a seed, or FIRST-LAST")
    parser.add_argument("--rare", action="store_true", help="draw jobs that are due only twice")
    parser.add_argument("--verbose", action="store_true", help="print the plan, the timeline and all findings")
    parser.add_argument("--calm", action="store_true", help="print the timeline of the run without the event")
    parser.add_argument("--job", default="", help="limit the timeline to the jobs whose name contains this")
    arguments = parser.parse_args()
    logging.root.addHandler(logging.NullHandler())
    gc.set_threshold(20_000, 20, 20)
    examples, failed, began = defaultdict(dict), 0, time.process_time()
    for seed in arguments.seeds:
        plan = (draw_rare_plan if arguments.rare else draw_plan)(seed)
        calm, eventful, findings = run_pair(plan)
        failed += bool(findings)
        if arguments.verbose:
            timeline = list_timeline(calm if arguments.calm else eventful, arguments.job)
            print(f"{plan.setup}, history of {plan.history}", *plan.jobs, plan.event, *timeline, *findings, sep="\n")
        for each in findings:
            examples[each.kind].setdefault(seed, f"{seed} ({plan.setup} {plan.event.kind} {plan.event.edit}) {each}")
    for kind, found in sorted(examples.items()):
        print(f"{kind}: {len(found)} seeds ({' '.join(map(str, list(found)[:20]))})")
        print(*(f"    {line}" for line in list(found.values())[:5]), sep="\n")
    cost = (time.process_time() - began) / len(arguments.seeds)
    print(f"{failed} of {len(arguments.seeds)} seeds have findings; {cost:.2f} CPU seconds per seed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
