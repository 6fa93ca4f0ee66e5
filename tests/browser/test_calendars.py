"""The dashboard with intervals, manual jobs and calendars."""

from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

HOSTILE = "<img src=x onerror=window.pwned=1>"


@pytest.fixture(scope="module")
def planned(daemons, tmp_path_factory):
    file, day = tmp_path_factory.mktemp("ical") / "freeze.ics", datetime.now(UTC) + timedelta(days=3)
    event = f"BEGIN:VEVENT\nDTSTART:{day:%Y%m%d}\nRRULE:FREQ=YEARLY\nSUMMARY:{HOSTILE}\nEND:VEVENT"
    file.write_text(f"BEGIN:VCALENDAR\n{event}\nEND:VCALENDAR\n")
    jobs = (
        {"name": "settle", "schedule": "0 9 * * *", "except": ["<b>freeze"]},
        {"name": "restore", "schedule": "@manual"},
        {"name": "done", "schedule": {"at": "2020-01-01T00:00:00Z"}},
        {"name": "sync", "schedule": ["@reboot", {"every": "90m"}]},
    )
    node = daemons(*jobs, name="planned", calendars={"<b>freeze": {"ical": str(file)}})
    node.wait_until_ready()
    return node


def test_each_form_shows_its_next_run_and_calendar_entries_stay_text(planned, open_page):
    page = open_page(planned.url)
    for name, text in {"restore": "by hand only", "done": "never again", "sync": "in "}.items():
        expect(page.locator(f'[role=row][data-job="{name}"] .c-next')).to_contain_text(text)
    page.goto(f"{planned.url}#/jobs/job/settle/schedule")
    expect(page.locator(".excluded tbody tr")).to_contain_text([f"<b>freeze: {HOSTILE}"])
    expect(page.locator("#panel img")).to_have_count(0)
