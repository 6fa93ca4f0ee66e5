"""The dashboard with waiting jobs, a pool, and a job's parents and children."""

import re
from pathlib import Path

from playwright.sync_api import expect

HOSTILE = "<img src=x onerror=window.pwned=1>"
HOLD = "while kill -0 $PPID; do sleep 1; done"
CHECKS = Path(__file__).with_name("checks.js").read_text("utf-8")


def test_a_wait_leads_from_the_table_along_the_chain_to_its_pool(daemons, open_page):
    often = {"schedule": "* * * * * * *"}
    others = [{"name": f"p{n}", "enabled": False, **often} for n in range(8)]
    node = daemons(
        {"name": HOSTILE, "command": HOLD, "pool": "db", "concurrencyPolicy": "Forbid", **often},
        {"name": "users", "pool": "db", **often},
        *others,
        {"name": "report", "after": ["users", *({"job": job["name"], "when": "always"} for job in others)], **often},
        {"name": "mail", "after": ["p0"], **often},
        name="flow",
        pools={"db": {"limit": 1, "maxWaitSeconds": 600}},
    )
    node.wait_until_ready()
    page = open_page(node.url)
    expect(page.locator('[data-job="users"] .c-last')).to_contain_text(f"pool db is full: {HOSTILE}")
    page.get_by_role("button", name="db : 1 of 1").click()
    expect(page.locator("[data-job]")).to_have_count(2)
    page.get_by_role("button", name="users", exact=True).click()
    expect(page.locator("#panel .decisions li").first).to_contain_text("missed in")
    page.locator(".children button").click()
    expect(page.locator(".parents .job").first).to_contain_text(f"users: waiting · pool db is full: {HOSTILE}")
    page.get_by_role("button", name="Show 3 more").click()
    expect(page.locator(".parents .job")).to_have_count(9)
    assert page.evaluate(CHECKS) == []
    page.set_viewport_size({"width": 360, "height": 700})
    assert page.locator("#panel").evaluate("panel => panel.scrollWidth <= panel.clientWidth")
    expect(page.locator("img")).to_have_count(0)
    page.goto(f"{node.url}#/jobs/job/mail/history")
    expect(page.locator("#panel tbody tr").first).to_contain_text(re.compile("blocked.*p0 is disabled$"))
    page.close()  # An open page would log the loss of its event stream.
    node.process.kill()
