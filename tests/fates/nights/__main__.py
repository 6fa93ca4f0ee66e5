"""The command line: run seeds and print their findings, or all that happened in them."""

import argparse
import logging
import sys
import time

from tests.fates.__main__ import _parse_seeds, list_timeline
from tests.fates.nights.plan import draw_plan
from tests.fates.nights.run import run_plan


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.fates.nights", description=__doc__)
    parser.add_argument("--seeds", "--seed", type=_parse_seeds, default=range(20), help="a seed, or FIRST-LAST")
    parser.add_argument("--verbose", action="store_true", help="print the faults and the timeline")
    parser.add_argument("--job", default="", help="limit the timeline to the jobs whose name contains this")
    arguments = parser.parse_args()
    logging.root.addHandler(logging.NullHandler())
    failed = 0
    for plan in map(draw_plan, arguments.seeds):
        evidence, findings = run_plan(plan)
        failed += bool(findings)
        if arguments.verbose:
            print(*plan.faults, *list_timeline(evidence, arguments.job), sep="\n")
        for finding in findings:
            print(f"{plan.seed} ({plan.setup}, {plan.expiry}, {'+'.join(each.kind for each in plan.faults)}) {finding}")
    count = len(arguments.seeds)
    print(f"{failed} of {count} seeds have findings; {time.process_time() / count:.2f} CPU seconds per seed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
