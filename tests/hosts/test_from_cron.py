"""Follows "From cron" on two machines with real systemd, and then "From cron to a cluster" with the role."""

import re
import textwrap

import pytest

from tests.hosts.clusters import set_up_postgres
from tests.hosts.lab import PATIENCE, RECORDS, make_job
from tests.hosts.sites import FOLDER, Site, expect_each_second_once, relocate_certificate
from tests.integration.daemon import wait_until
from tests.packaging.pages import REPO, read_blocks

pytestmark = [pytest.mark.machines, pytest.mark.usefixtures("libraries")]

FROM_CRON = read_blocks("docs/install/from-cron.md")
NODES = read_blocks("docs/operations/nodes.md")
PAGE = read_blocks("docs/install/from-cron-to-a-cluster.md")


def relocate(block):
    """Use the lab's names. Its machines have no ``make``, whose target only calls this script."""
    block = re.sub(r"make install(.*)", r"env \1 python3.15 packaging/install.py", block)
    return relocate_certificate(block).replace("web1", "node-a").replace("web2", "node-b")


def test_the_role_takes_over_servers_that_have_left_cron(lab):
    set_up_postgres(lab)
    site = Site(lab)
    spare = site.nodes.pop()
    spare.shut_down()
    site.type_in("sudo apt-get install -qy ansible-core python3-venv")
    for node in site.nodes:
        node.sh("apt-get update; useradd -m ann; mkdir -p /etc/cron.d")
        node.write("/etc/cron.d/shop", "MAILTO=''\nSECRET=sesame\n0 3 * * * ann invoices\n")
        site.type_in(f"mkdir checkout; tar -xf {RECORDS}/new.tar -C checkout", on=node, folder="~")
        site.type_in(relocate("".join([*FROM_CRON["Import"], *FROM_CRON["Switch"], *PAGE["Prepare"]])), on=node)

    site.type_in(relocate(PAGE["Collect the files"][0]))
    site.write("second.yaml", {"jobs": [make_job("second", "* * * * * * *")]})
    plan = site.type_in(relocate(PAGE["Collect the files"][1]))
    confirmation = re.search(r"-e cronstable_confirm=[^\s\"]+", plan)[0]
    assert ("imported:" in confirmation, "sesame" in plan) == (False, False)
    copy, migrate = map(relocate, PAGE["Move the history"])
    site.type_in(copy)
    for node in site.nodes:
        site.type_in(migrate, on=node)
        assert node.sh("grep -rl change-me /home/admin --exclude-dir=checkout || true") == ""
    assert site.deploy(confirmation).count("is healthy") == 2
    for node in site.nodes:
        assert node.sh("cronstable status").startswith("2 of 2 nodes up")
        assert node.sh("systemctl show -p User -p KillMode cronstable").split() == ["User=root", "KillMode=process"]
        assert node.sh("stat -c '%U %a' /etc/cronstable.d/node-*").splitlines() == ["root 600"] * 2
    wait_until(lambda: lab.list_starts("second"), PATIENCE, "a run")
    expect_each_second_once(lab)
    site.expect_no_change()

    a, b = site.nodes
    replace_server(site, a, spare)
    assert "node-a.cron.d-shop.invoices" in spare.sh("cronstable status")
    assert "2 of 2 nodes up" in spare.sh("cronstable status")

    site.type_in(NODES["Retire a server"][0] + NODES["Go back to cron"][0], on=b)
    assert "\n0 3 * * * ann invoices" in b.sh("cat /etc/cron.d/shop")
    site.nodes.remove(b)
    before = site.describe_nodes()
    site.type_in(f"rm {FOLDER}/node-b.cron.d-shop.yaml; sed -i /node-b/d ~/site/inventory.yml")
    word = "imported:node-b.cron.d-shop.yaml"
    assert word in site.deploy("-e cronstable_guard=false", fails=True)
    assert site.describe_nodes() == before
    site.deploy(f"-e cronstable_confirm={word}")
    assert "node-b" not in spare.sh("ls /etc/cronstable.d")
    expect_each_second_once(lab)


def replace_server(site, old, new):
    """Add node-c, which has never had crontabs, and let it take the place of node-a."""
    reference = (REPO / "docs/reference/ansible.md").read_text()
    override = textwrap.indent(re.search(r"web4:\n.*?(?=```)", reference, re.DOTALL)[0], "    ")
    hosts = f"    node-a:\n    node-b:\n{override.replace('web4', 'node-c')}"
    inventory = site.type_in("cat ~/site/inventory.yml")
    site.laptop.write("/home/admin/site/inventory.yml", re.sub(r"hosts: .*\n", f"hosts:\n{hosts}", inventory))
    new.boot()
    new.sh("useradd -m ann; mkdir -p /etc/cron.d")
    new.write("/etc/cron.d/shop", old.sh("cat /etc/cron.d/shop"))
    site.nodes.append(new)
    site.deploy()
    site.type_in(relocate(NODES["Replace a server"][0]).replace("web4", "node-c"))
    site.deploy()
    assert "host: node-c" in new.sh("cat /etc/cronstable.d/node-a.*")
    site.type_in(NODES["Retire a server"][0], on=old)
    site.nodes.remove(old)
    site.type_in("sed -i /node-a/d ~/site/inventory.yml")
    site.deploy()
