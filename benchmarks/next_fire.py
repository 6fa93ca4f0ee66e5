"""Measures the CPU time to parse 10,000 distinct schedules and find the next occurrence of each.

Run: python benchmarks/next_fire.py [ZONE]
"""

import sys
import time
from zoneinfo import ZoneInfo

from cronstable.cron.expression import Schedule

COUNT = 10_000
START = 1_780_000_000


def build_expressions() -> list[str]:
    """Return 10,000 distinct, realistic cron expressions."""
    days = ("* * *", "* * 1-5", "1 * *", "*/2 * *", "* * sun", "15 * *", "* 1-6 *")
    return [f"{n % 60} {n // 60 % 24} {days[n // 1440]}" for n in range(COUNT)]


def main() -> None:
    """Print the CPU seconds for parsing and for finding the occurrences."""
    zone = ZoneInfo(sys.argv[1] if len(sys.argv) > 1 else "Europe/Berlin")
    lines = build_expressions()
    if len(set(lines)) != COUNT:
        raise SystemExit("the expressions are not distinct")
    Schedule.parse("H H * * *", job_name="warm-up", zone=zone)  # import croniter before measuring
    begin = time.process_time()
    schedules = [Schedule.parse(line, job_name=f"job{n}", zone=zone) for n, line in enumerate(lines)]
    parsed = time.process_time()
    fires = [schedule.next_after(START) for schedule in schedules]
    end = time.process_time()
    if None in fires:
        raise SystemExit("a schedule has no occurrence")
    print(f"{COUNT} distinct schedules in {zone.key}: parse {parsed - begin:.3f} s, next {end - parsed:.3f} s CPU")


if __name__ == "__main__":
    main()
