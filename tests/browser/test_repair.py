"""A billing chain that has failed in the middle is repaired through a follower of three nodes on PostgreSQL."""

import re
import signal
from datetime import UTC, datetime, timedelta

import pytest
import yaml
from playwright.sync_api import expect

from cronstable_daemon.cli.main import run
from tests.live.backends import create_postgres
from tests.terminal import shorten

STEPS = ("usage", "invoice", "charge", "receipt")
EXIT_CODES = {"plain": 1, "retried": 2, "dropped": 3}
"""Equal failures would form a group once their errors are read, and its closed cards have no buttons."""
RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 600, "maximumDelay": 600, "backoffMultiplier": 1}}


@pytest.fixture(scope="module")
def billing(daemons, free_ports, tmp_path_factory):
    """Yield a follower, the folder of the jobs' files and the time at which three chains have failed.

    The chain ``plain`` has failed for good, and ``retried`` and ``dropped`` have a pending retry.
    """
    folder = tmp_path_factory.mktemp("billing")
    with create_postgres(free_ports) as server:
        server.start()
        store = {"backend": "postgres", "postgres": {"url": server.url}}
        nodes = [daemons({"name": "idle"}, name=n, cluster={**store, "nodeName": n}, state=store) for n in "abc"]
        for node in nodes:
            node.wait_until_ready()
            node.wait_for("cluster", lambda view: view.get("leader"))
        due = (datetime.now(UTC) + timedelta(seconds=8)).replace(microsecond=0)
        jobs = [*make_chain("plain", folder, due), *make_chain("retried", folder, due, onFailure=RETRY)]
        jobs += make_chain("dropped", folder, due, onFailure=RETRY)
        for node in nodes:
            node.write(**yaml.safe_load(node.config.read_text()) | {"jobs": jobs})
            node.signal(signal.SIGHUP)
        follower = next(node for node in nodes if not node.get("cluster")["is_leader"])
        follower.wait_for("jobs/plain-receipt", lambda job: job.get("last_run"))
        follower.wait_for("jobs/retried-invoice", lambda job: "retry" in job)
        follower.wait_for("jobs/dropped-invoice", lambda job: "retry" in job)
        (folder / "mended").touch()
        yield follower, folder, f"{due:%Y-%m-%dT%H:%M:%SZ}"
        for node in nodes:
            node.stop()


def make_chain(chain, folder, due, **invoice_keys):
    for before, step in zip((None, *STEPS), STEPS, strict=False):
        record = f"echo {step} $CRONSTABLE_SCHEDULED_AT >> {folder}/{chain}"
        timing = {"after": [f"{chain}-{before}"]} if before else {"schedule": f"{due:%S %M %H} * * * *"}
        check = f"test -e {folder}/mended || exit {EXIT_CODES[chain]}"
        keys = {"command": f"{check}; {record}", **invoice_keys} if step == "invoice" else {}
        yield {"name": f"{chain}-{step}", "command": record, **timing, **keys}


def test_the_commands_on_a_follower_show_the_pending_retry(billing, capsys, tmp_path):
    follower, _, _ = billing
    leader = follower.get("cluster")["leader"]
    for command in ("status", "why"):
        assert run((command, "retried-invoice", "--url", follower.url)) == 0
        assert re.search(f"retry 1 of 2 in .* on {leader}", capsys.readouterr().out)
    config = yaml.safe_load(follower.config.read_text())
    jobs = {job["name"]: job for job in config["jobs"]}
    for edit, warnings in (({"command": "true"}, 1), ({"enabled": False}, 2)):
        edited = jobs | {"retried-invoice": jobs["retried-invoice"] | edit}
        kept = [job for name, job in edited.items() if name != "plain-receipt"]
        (tmp_path / "new.yaml").write_text(yaml.safe_dump(config | {"jobs": kept}))
        assert run(("diff", str(tmp_path / "new.yaml"), "--url", follower.url)) == 3
        found = re.findall(
            "warning: (.*): the edit (hides its history|ends its pending retry 1)", capsys.readouterr().err
        )
        assert [name for name, _ in found] == ["plain-receipt", "retried-invoice"][:warnings]


@pytest.mark.parametrize(("chain", "plan"), [("plain", "This runs again"), ("retried", "The retry starts now")])
def test_one_button_on_a_follower_completes_the_chain(billing, open_page, chain, plan):
    follower, folder, due = billing
    assert (folder / chain).read_text() == f"usage {due}\n"
    page = open_page(f"{follower.url}#/incidents")
    incident, dialog = page.locator(f'[data-name="{chain}-invoice"]'), page.get_by_role("dialog")
    if chain == "retried":
        expect(incident).to_contain_text(re.compile(f"retry 1 of 2, .* on {follower.get('cluster')['leader']}"))
    else:
        expect(incident).to_contain_text("Blocks plain-charge, plain-receipt.")
    incident.get_by_role("button", name="Rerun").click()
    expect(dialog).to_contain_text(f"{plan}: {chain}-invoice for {shorten(due)}")
    expect(dialog.get_by_role("listitem")).to_contain_text([f"{chain}-charge", f"{chain}-receipt"])
    dialog.get_by_role("button", name="Rerun", exact=True).click()
    expect(incident).to_have_count(0)
    follower.wait_for(f"jobs/{chain}-receipt", lambda job: (job["last_run"] or {}).get("outcome") == "success")
    assert (folder / chain).read_text().splitlines() == [f"{step} {due}" for step in STEPS]
    assert "retry" not in follower.get(f"jobs/{chain}-invoice")


def test_a_button_on_a_follower_cancels_the_pending_retry(billing, open_page):
    follower, folder, due = billing
    page = open_page(f"{follower.url}#/incidents")
    page.locator('[data-name="dropped-invoice"]').get_by_role("button", name="Cancel the retry").click()
    page.get_by_role("dialog").get_by_role("button", name="Cancel the retry").click()
    follower.wait_for("jobs/dropped-invoice", lambda job: "retry" not in job)
    assert (folder / "dropped").read_text() == f"usage {due}\n"
