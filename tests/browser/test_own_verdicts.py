"""The dashboard shows the line that has failed a run, and a run that had nothing to do."""

from playwright.sync_api import expect

EXPORT = {"command": "echo 'ERROR: shop 7'; seq 600", "failsWhen": {"outputContains": ["ERROR"]}}
LOAD = {"command": "echo no files; exit 99", "skipExitCodes": [99]}


def test_a_run_can_say_error_or_nothing_to_do(daemons, open_page):
    jobs = {"export": EXPORT, "load": LOAD}
    node = daemons(*({"name": name, "schedule": "@manual", "captureStdout": True, **jobs[name]} for name in jobs))
    node.wait_until_ready()
    for name in jobs:
        node.run(name)
    page = open_page(node.url)
    cause = page.locator(".causes li", has_text="export failed: wrote an error to stdout")
    expect(cause.locator("code")).to_have_text("ERROR: shop 7")
    row, drawer = page.locator('[data-job="load"]'), page.locator("#drawer")
    expect(row).to_contain_text("skipped")
    expect(row.locator(".c-last")).to_contain_text("it had nothing to do")
    row.locator(".name").click()
    expect(drawer).to_contain_text("last run: skipped (exit 99)")
    expect(drawer.locator(".lines")).to_contain_text("no files")
