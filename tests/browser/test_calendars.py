"""The dashboard with intervals, manual jobs, calendars and maintenance windows."""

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
    began = f"{datetime.now(UTC) - timedelta(minutes=1):%FT%TZ}"
    window = {"name": "database", "schedule": {"at": began}, "for": "2h", "jobs": ["held"]}
    held = {"name": "held", "schedule": "0 * * * *"}
    sections = {"calendars": {"<b>freeze": {"ical": str(file)}}, "state": {"path": str(file.parent / "state")}}
    node = daemons(*jobs, held, name="planned", maintenance=[window], **sections)
    node.wait_until_ready()
    return node


def test_a_maintenance_window_shows_in_the_banner_the_row_and_the_schedule(planned, open_page):
    page = open_page(planned.url)
    expect(page.locator(".banner")).to_contain_text(["The maintenance window database pauses 1 job until"])
    expect(page.locator('[role=row][data-job="held"]')).to_contain_text("maintenance until")
    page.goto(f"{planned.url}#/jobs/job/held/schedule")
    expect(page.locator("#drawer .pause").first).to_contain_text("Maintenance window database until")
    expect(page.locator("#panel tbody tr").first).to_contain_text("database waits until")


def test_each_form_shows_its_next_run_and_calendar_entries_stay_text(planned, open_page):
    page = open_page(planned.url)
    for name, text in {"restore": "by hand only", "done": "never again", "sync": "in "}.items():
        expect(page.locator(f'[role=row][data-job="{name}"] .c-next')).to_contain_text(text)
    page.goto(f"{planned.url}#/jobs/job/settle/schedule")
    expect(page.locator(".excluded tbody tr")).to_contain_text([f"<b>freeze: {HOSTILE}"])
    expect(page.locator("#panel img")).to_have_count(0)
