"""Follows the page on a lost database with the billing recipe, on machines with real systemd."""

import re
import time

import pytest

from tests.hosts.clusters import run_as_postgres, set_up_postgres, wait_for_leader
from tests.hosts.lab import PATIENCE, RECORDS, make_job
from tests.hosts.sites import Site, relocate_certificate
from tests.integration.daemon import wait_until
from tests.packaging.pages import REPO, read_blocks

pytestmark = [pytest.mark.machines, pytest.mark.usefixtures("libraries")]

PAGE = read_blocks("docs/operations/lost-database.md")
BACK_UP = read_blocks("docs/operations/daily-tasks.md")["Back up and restore the database"][0]
STEPS = ("invoice", "charge", "receipts")


def type_on(database, block):
    script = block.replace("sudo -u postgres ", "").replace("cronstable.dump", f"{RECORDS}/cronstable.dump")
    run_as_postgres(database, f"export PGHOST=/tmp PGUSER=postgres\n{script}")


def test_no_night_is_charged_twice_and_the_next_one_runs(lab):
    """A night lasts a minute here."""

    def wait_for_night():
        count = len(lab.list_starts("receipts"))
        wait_until(lambda: len(lab.list_starts("receipts")) > count, PATIENCE + 60, "the next night")
        return time.strftime("%FT%TZ", time.gmtime(lab.list_starts("receipts")[-1].due))

    set_up_postgres(lab)
    site, old = Site(lab), lab.database
    site.write_configuration()
    recipe = re.search(r"```yaml\n(.*?)```", (REPO / "docs/recipes/billing-chain.md").read_text(), re.DOTALL)[1]
    site.write("billing.yaml", recipe.replace("0 3 * * *", "* * * * *"))
    for node in site.nodes:
        node.sh("mkdir /opt/billing")
        for program in re.findall(r"/opt/billing/\S+", recipe):
            node.write(program, f"#!/bin/sh\n{make_job('', '')['command']}\n")
            node.sh(f"chmod +x {program}")
    site.deploy()
    wait_for_night()
    lab.database.sh(f"install -m 666 /dev/null {RECORDS}/cronstable.dump")
    type_on(old, BACK_UP)
    forgotten = wait_for_night()
    old.cut_power()
    for node in site.nodes:
        node.sh("systemctl restart cronstable")

    set_up_postgres(lab, "db2")
    type_on(lab.database, "dropdb cronstable; dropuser cronstable\n" + PAGE["2. Restore the dump"][0])
    site.type_in(relocate_certificate(*PAGE["3. Deploy the new address"]))
    leader = wait_for_leader(site.nodes)
    assert wait_for_night() > forgotten
    assert sum("has forgotten" in text for text in site.messages) == 1

    (audit,), (confirm,) = PAGE["5. List the forgotten work"], PAGE["6. Confirm what has run"]
    print(listed := leader.sh(audit))
    assert "may have run" in listed
    assert forgotten in listed
    print(leader.sh(re.sub(r"2026-\S+Z", forgotten, confirm)))
    assert forgotten not in leader.sh(audit)
    wait_for_night()
    for step in STEPS:
        nights = [start.due for start in lab.list_starts(step)]
        assert nights == sorted(set(nights)), step
