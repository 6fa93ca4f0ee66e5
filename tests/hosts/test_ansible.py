"""Follows the production guide and the role's reference over real SSH, on machines with real systemd."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cronstable import __version__
from cronstable.builtin.notify import EVENTS
from tests.conftest import LAST_RELEASE, RELEASES
from tests.hosts.clusters import set_up_postgres, wait_for_leader, wait_until_whole
from tests.hosts.lab import PATIENCE, RECORDS, make_job, sh
from tests.hosts.sites import EACH_SECOND, FOLDER, GIT, GUIDE, REFERENCE, Site, expect_each_second_once
from tests.integration.daemon import wait_until
from tests.packaging.pages import read_blocks

pytestmark = [pytest.mark.machines, pytest.mark.usefixtures("libraries")]

NEW_VERSION = f"{__version__}.post1"
"""The version of the work tree in an upgrade, because the last release may have the same number."""
LONG_RUN = make_job("long", "@manual", then=f"until [ -e {RECORDS}/finish ]; do sleep 1; done")


def list_jobs(node):
    return sorted(job["name"] for job in node.ask("/jobs"))


def test_six_commands_give_a_cluster_and_one_deploys_an_edit(lab):
    """This uses Debian's Ansible, and wheels from the checkout."""
    set_up_postgres(lab)
    site = Site(lab)
    a, b, c = site.nodes
    typed = [block for heading, blocks in GUIDE.items() if heading != "Create the database" for block in blocks]
    assert "".join(typed).count("\n") <= 6

    site.write_configuration()
    assert "would be installed" in site.deploy("--check")
    assert a.sh("ls -A /opt; getent passwd cronstable || true") == ""
    assert site.deploy().count("is healthy") == 3
    site.type_in(*GUIDE["Test the alert"])
    assert "cronstable-test-alert" in site.messages[0]
    site.messages.clear()
    assert (a.address, "aiohttp") in site.requests
    assert [name for _, name in site.requests if "cronstable" in name] == []
    site.expect_no_change()

    processes = site.list_processes()
    site.write("second.yaml", EACH_SECOND)
    site.write("_new.yaml", "defaults: {captureStdout: true}\n")
    site.write("extra.yaml", {"include": ["/etc/cronstable.d/_new.yaml"], "jobs": [make_job("{{extra}}", "@yearly")]})
    before = site.describe_nodes()
    plan = site.deploy("--check")
    assert (plan.count('"+ second '), "no alert" in plan) == (1, False)  # It has the shared one.
    assert site.describe_nodes() == before
    site.deploy()
    assert [list_jobs(node) for node in site.nodes] == [["export", "second", "{{extra}}"]] * 3

    # On one node, only root can read a job's file.
    for node in site.nodes:
        node.sh(f"install -m {600 if node is c else 644} /dev/null /etc/shop.env")
    before = site.describe_nodes()
    site.write("extra.yaml", {"jobs": [make_job("extra", "@yearly", env_file="/etc/shop.env")]})
    assert re.search(r"fatal: \[node-c\].*extra.yaml:1.*Permission denied", site.deploy(fails=True), re.DOTALL)
    site.type_in(f"rm {FOLDER}/extra.yaml; mkdir ~/site/other")
    assert "is empty" in site.deploy("-e cronstable_folder=other", fails=True)
    site.type_in("echo notes > ~/site/other/README")
    assert "no file sets web.listen" in site.deploy("-e cronstable_folder=other", fails=True)
    assert site.describe_nodes() == before

    b.write("/etc/cronstable.d/own.yaml", "jobs: [{name: own, command: 'true', schedule: '@yearly'}]")
    assert "not from your folder: own.yaml" in site.deploy(fails=True)
    b.sh("cd /etc/cronstable.d; mv own.yaml own.txt; echo '# by hand' >> jobs.yaml")
    site.type_in(*read_blocks("docs/operations/daily-tasks.md")["Roll out an edit"])
    assert [list_jobs(node) for node in site.nodes] == [["export", "second"]] * 3
    assert "now exporting" in b.ask("/jobs/export")["command"]
    assert "# by hand" in b.sh("cat /etc/cronstable.d/own.txt /var/backups/cronstable/*/jobs.yaml")
    assert site.list_processes() == processes

    assert "3 nodes are up, and only 1 got" in site.deploy("--limit node-b")

    leader = wait_for_leader(site.nodes)
    leader.shut_down()
    leader.boot()
    wait_until_whole(site.nodes)
    c.shut_down()
    site.write("long.yaml", {"jobs": [LONG_RUN]})
    assert "fatal: [node-c]: UNREACHABLE" in site.deploy(fails=True)
    assert "long.yaml" not in a.sh("ls /etc/cronstable.d")
    site.type_in(*REFERENCE["A dead node"])
    c.boot()
    wait_until(lambda: "different-jobs" in str(a.ask("/summary")), PATIENCE, "the difference")
    assert "node-c" in site.deploy("--limit node-a -e cronstable_health_timeout=1", fails=True).partition("fatal")[2]

    site.write("secrets/database", "wrong\n")
    assert "password authentication failed" in site.deploy(fails=True)
    assert a.sh("cat /etc/cronstable.d/secrets/database") == "change-me\n"
    site.write("secrets/database", "change-me\n")

    site.write("secrets/token", "a-new-token-7d41\n")
    site.share_token()
    site.write("private.yaml", {"jobs": [make_job("private", "@yearly", then="echo private-word")]})
    site.type_in(f"echo key > ~/key; ansible-vault encrypt --vault-pass-file ~/key {FOLDER}/{{secrets/*,private.yaml}}")
    assert "--ask-vault-pass" in site.deploy(fails=True)
    output = site.deploy("--vault-password-file ~/key --diff -vvvv")
    assert not re.search(r"[A-Za-z0-9+/]{500}", output), "the encoded files are in the output"
    logs = site.output + a.sh("journalctl")
    assert [secret for secret in ("change-me", "hook-5f1c9a", a.token, "private-word") if secret in logs] == []
    assert [list_jobs(node) for node in site.nodes] == [["export", "long", "private", "second"]] * 3
    expect_each_second_once(lab)
    assert site.messages == []


def set_up_last_release(site):
    """Deploy the last release's example with its own role. node-b follows its steps by hand instead."""
    sh(f"{GIT} archive {RELEASES[LAST_RELEASE]} >{RECORDS}/old.tar; cd {RECORDS}; tar -xf old.tar docs/install")
    unpack = f"mkdir old; cd old; tar -xf {RECORDS}/old.tar\n"
    site.type_in(unpack, folder="~")
    site.write_configuration("~/old")
    site.write("more.yaml", {"jobs": [*EACH_SECOND["jobs"], LONG_RUN]})
    site.write("outdated.txt", "")
    for name in ("node-a", "node-c"):
        site.type_in(f"{GUIDE['Deploy'][0].strip()} --limit {name}", folder="~/old")
    site.type_in(f"rm {FOLDER}/outdated.txt")
    site.laptop.sh(f"tar -cf {RECORDS}/site.tar -C ~admin site")
    by_hand, b = read_blocks(RECORDS / "docs/install/by-hand.md"), site.nodes[1]
    upload = f"tar -xf {RECORDS}/site.tar; mv site cronstable-upload"
    steps = by_hand["Install"][0] + by_hand["Copy the files"][1] + by_hand["Start"][0]
    site.type_in(f"{upload}; {unpack}{steps}", on=b, folder="~")
    wait_until_whole(site.nodes)


def mark_checkout(site):
    """Give the laptop's checkout ``NEW_VERSION``, and the event ``new_event``, which no release knows."""
    site.type_in(f"""sed -i 's/"{__version__}"/"{NEW_VERSION}"/' cronstable/__init__.py""")
    site.type_in("""sed -i 's/^EVENTS: Final = ($/&"new_event",/' cronstable/builtin/notify.py""")


def test_the_role_adopts_and_upgrades_the_last_release_during_a_long_run(lab):
    """This uses the newest Ansible, and a full folder of wheels."""
    set_up_postgres(lab)
    site = Site(lab)
    set_up_last_release(site)
    mark_checkout(site)
    confirm = f"-e cronstable_confirm=code:{NEW_VERSION}"
    a, b, c = site.nodes
    assert wait_for_leader(site.nodes) is a
    site.type_in("python3.15 -m venv ~/env; pip install --quiet ansible-core")
    site.type_in(*REFERENCE["Nodes without a network"])
    site.type_in("echo '    cronstable_wheels: wheels' >> ~/site/inventory.yml")
    site.type_in("echo '    cronstable_guard: true' >> ~/site/inventory.yml")  # New code then needs a confirmation.
    site.requests.clear()
    # Only the new version knows this event.
    events = ", ".join([*EVENTS, "new_event"])
    site.type_in(f"echo '  events: [{events}]' >>{FOLDER}/common.yaml")
    before = site.describe_nodes()
    plan = site.deploy("--check --limit node-b")
    assert f"NOT CONFIRMED (node-b): The code changes from {LAST_RELEASE} (installed by hand) to {NEW_VERSION}" in plan
    assert site.describe_nodes() == before

    refusal = f"[Service]\nExecStartPre=sh -c 'cronstable --version | grep -x {LAST_RELEASE}'\n"
    b.write("/etc/systemd/system/cronstable.service.d/broken.conf", refusal)
    assert f"runs {LAST_RELEASE} again" in site.deploy(confirm, fails=True)
    assert site.list_versions() == [LAST_RELEASE] * 3
    b.sh("rm -r /etc/systemd/system/cronstable.service.d; systemctl daemon-reload")

    c.sh("cronstable run long")
    assert "still has active runs" in site.deploy(f"{confirm} -e cronstable_run_timeout=5", fails=True)
    assert site.list_versions() == [LAST_RELEASE, NEW_VERSION, LAST_RELEASE]
    assert not c.ask("/drain/status")["drained"]
    c.sh("cronstable cancel long")

    a.sh("cronstable run long")
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(site.deploy, confirm)
        try:
            wait_until(lambda: upgrade.done() or a.ask("/drain/status").get("drained"), PATIENCE, "the leader's drain")
            time.sleep(20)
            assert site.list_versions() == [LAST_RELEASE, NEW_VERSION, NEW_VERSION]
            assert a.sh("systemctl is-active cronstable") == "active\n"
        finally:
            (RECORDS / "finish").touch()
        upgrade.result()
    assert site.list_versions() == [NEW_VERSION] * 3
    assert [run["outcome"] for run in b.ask("/jobs/long/runs")["runs"]] == ["success", "cancelled"]
    assert a.sh("find /etc/cronstable.d /var/backups -name outdated.txt") == ""
    site.expect_no_change()
    assert site.requests == []

    # The same role goes back, once the nodes' files have nothing that the last release rejects.
    site.type_in(f"sed -i /new_event/d {FOLDER}/common.yaml")
    site.deploy()
    site.type_in("sed -i /cronstable_wheels/d ~/site/inventory.yml")
    site.deploy(f"-e cronstable_checkout=$HOME/old -e cronstable_confirm=code:{LAST_RELEASE}")
    assert site.list_versions() == [LAST_RELEASE] * 3
    expect_each_second_once(lab)
    assert site.messages == []


def test_a_gossip_cluster_gets_a_plugin_and_its_job_in_one_deployment(lab):
    site = Site(lab)
    site.write_configuration()
    sh(f"cronstable certs --production {RECORDS}/ca node-a node-b node-c")
    for node in site.nodes:
        for name in ("ca.pem", f"{node.name}.pem", f"{node.name}.key"):
            node.write(f"/etc/cronstable/{name.replace(node.name, 'node')}", (RECORDS / "ca" / name).read_text())
    web = {"listen": ["http://*:8080"], "authToken": {"fromFile": "secrets/token"}}
    site.write("cluster.yaml", sh(f"cronstable certs {RECORDS}/ca 2>/dev/null"))
    site.write("jobs.yaml", {"web": web, "state": {"path": "/var/lib/cronstable/state"}, "jobs": [LONG_RUN]})
    site.type_in(f"mv {FOLDER}/common.yaml {FOLDER}/_common.yaml")  # Its alert needs a plugin that comes later.
    site.deploy("-e '{cronstable_plugins: [gossip, fs]}'")

    leader, processes = wait_for_leader(site.nodes), site.list_processes()
    leader.sh("cronstable run long")
    site.write("backup.yaml", {"include": ["_common.yaml"], "jobs": [make_job("backup", "@yearly")]})
    plugins = "-e '{cronstable_plugins: [gossip, fs, notify-webhook]}'"
    assert "still has active runs" in site.deploy(f"{plugins} -e cronstable_run_timeout=5", fails=True)
    assert [each in processes for each in site.list_processes()] == [node is leader for node in site.nodes]
    (RECORDS / "finish").touch()
    site.deploy(plugins)
    assert [list_jobs(node) for node in site.nodes] == [["backup", "long"]] * 3
    assert [run["outcome"] for run in leader.ask("/jobs/long/runs")["runs"]] == ["success"]
