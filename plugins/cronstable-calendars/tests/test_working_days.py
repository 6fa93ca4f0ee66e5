"""``workingDay`` with the public holidays of a country."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from cronstable.config import load

EXPECTED = """
DE  1 2027  4  1  1  1  3  1  1  2  1  1  1  1
DE  1 2028  3  1  1  3  2  1  3  1  1  2  1  1
DE  1 2029  2  1  1  3  2  1  2  1  3  1  1  3
DE  1 2030  2  1  1  1  2  3  1  1  2  1  1  2
DE  5 2027  8  5  5  7 10  7  7  6  7  7  5  7
DE  5 2028  7  7  7  7  8  8  7  7  7  9  7  7
DE  5 2029  8  7  7  9  8  7  6  7  7  8  7  7
DE  5 2030  8  7  7  5  8  7  5  7  6  8  7  6
DE -1 2027 29 26 31 30 31 30 30 31 30 29 30 31
DE -1 2028 31 29 31 28 31 30 31 31 29 31 30 29
DE -1 2029 31 28 29 30 31 29 31 31 28 31 30 31
DE -1 2030 31 28 29 30 31 28 31 30 30 31 29 31
US  1 2027  4  1  1  1  3  1  1  2  1  1  1  1
US  1 2028  3  1  1  3  1  1  3  1  1  2  1  1
US  1 2029  2  1  1  2  1  1  2  1  4  1  1  3
US  1 2030  2  1  1  1  1  3  1  1  3  1  1  2
US  5 2027  8  5  5  7  7  7  8  6  8  7  5  7
US  5 2028  7  7  7  7  5  7 10  7  8  6  7  7
US  5 2029  8  7  7  6  7  7  9  7 10  5  7  7
US  5 2030  8  7  7  5  7  7  8  7  9  7  7  6
US -1 2027 29 26 31 30 28 30 30 31 30 29 30 30
US -1 2028 31 29 31 28 31 30 31 31 29 31 30 29
US -1 2029 31 28 30 30 31 29 31 31 28 31 30 31
US -1 2030 31 28 29 30 31 28 31 30 30 31 29 31
"""
"""The country, the working day, the year, and the day in each month.

They come from ``numpy.busday_offset``. Its holidays were those of pandas' ``USFederalHolidayCalendar``, and Germany's
nine nationwide ones with the Easter of ``dateutil``. So none of them is from the library ``holidays``.
"""


@pytest.mark.parametrize(("country", "zone"), [("DE", "Europe/Berlin"), ("US", "America/Los_Angeles")])
def test_the_first_fifth_and_last_working_day_of_four_years(tmp_path, installed_plugins, country, zone):
    numbers = (1, 5, -1)
    lines = ["calendars:", f"  bank: {{holidays: {{country: {country}, subdivision: none}}}}"]
    lines += [f"  day{n}: {{workingDay: {n}, except: [bank]}}" for n in numbers]
    lines += ["jobs:", *(f"- {{name: j{n}, command: x, schedule: 0 23 * * *, onlyOn: [day{n}]}}" for n in numbers)]
    (tmp_path / "jobs.yaml").write_text("\n".join([*lines, f"defaults: {{timezone: {zone}}}"]))
    start, end = (int(datetime(year, 1, 1, 12, tzinfo=UTC).timestamp()) for year in (2027, 2031))
    result = load(str(tmp_path), plugins=installed_plugins, environ={}, hostname="host", now=start)
    assert result.findings == ()
    rows = [[*map(int, line.split()[1:])] for line in EXPECTED.splitlines() if line.startswith(country)]
    for number, job in zip(numbers, result.config.jobs, strict=True):
        found = [
            datetime.fromtimestamp(at, ZoneInfo(zone)).timetuple()[:3] for at in job.schedule.fires(start, end, 99)
        ]
        years = [(year, days) for n, year, *days in rows if n == number]
        assert found == [(year, month, day) for year, days in years for month, day in enumerate(days, 1)]
        assert len(found) == 48
