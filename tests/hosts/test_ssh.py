"""Jobs over SSH, on machines with logind. Neither the daemons nor the commands run as root."""

import json
import os
import re
import time

import pytest
import yaml

from tests.hosts.clusters import set_up_postgres, wait_for_leader
from tests.hosts.lab import PATIENCE, RECORDS, sh
from tests.hosts.machines import Machine
from tests.hosts.sites import Site, download_libraries
from tests.integration.daemon import wait_until
from tests.packaging.pages import REPO

pytestmark = pytest.mark.machines
NOTE = f'echo "$CRONSTABLE_JOB_NAME||$USER@$(hostname)|0" >>{RECORDS}/starts'


@pytest.fixture(autouse=True)
def _libraries():
    if "CRONSTABLE_HOST_TESTS" in os.environ:
        download_libraries()


def make_job(name, **keys):
    """Return a job with retries. It runs until ``finish`` is called."""
    command = f"{NOTE}; cat /proc/self/cgroup; until [ -e {RECORDS}/{name} ]; do sleep 0.5; done"
    ssh = {"hosts": ["db1", "db2"], "command": command, "configFile": "ssh/config", "lostAfter": 10}
    return {"name": name, "ssh": ssh, "onFailure": {"retry": {"maximumRetries": 2, "initialDelay": 1}}, **keys}


def finish(job):
    (RECORDS / job).touch()


def deploy_recipe(site, machines):
    """Follow the backup recipe's section on other machines, with the Ansible role."""
    page = (REPO / "docs/recipes/nightly-backup.md").read_text()
    config = yaml.safe_load(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
    section, ssh_config = re.findall(r"(?:^    .*\n)+", page.partition("## On one of two")[2], re.MULTILINE)
    script = config["jobs"][0].pop("command")
    config["jobs"][0] |= yaml.safe_load(section)
    key = sh(f"ssh-keygen -q -t ed25519 -N '' -f {RECORDS}/key; cat {RECORDS}/key.pub")
    for machine in machines:
        machine.add_user("shop", f"restrict {key}")
        machine.write("/opt/shop/backup", script)
        machine.sh("chmod +x /opt/shop/backup; install -d -o shop /srv/data /mnt/backup; touch /srv/data/orders")
    site.write_configuration()
    site.write("backup.yaml", config)
    site.write("ssh/config", ssh_config)
    site.write("ssh/known_hosts", "".join(machine.describe_host_key() for machine in machines))
    site.write("secrets/ssh-key", (RECORDS / "key").read_text())
    site.type_in("echo '      - ssh' >>~/site/inventory.yml")
    site.deploy()


def wait_for_row(node, job, outcome):
    def find():
        return [row for row in node.ask(f"/jobs/{job}/runs").get("runs", ()) if row["outcome"] == outcome]

    return wait_until(find, PATIENCE, f"{outcome} of {job}")[0]


def test_a_job_runs_once_through_the_death_of_the_leader_and_a_silent_cut(lab):
    set_up_postgres(lab)
    site, (db1, db2) = Site(lab), lab.add("db1", "db2", kind=Machine)
    deploy_recipe(site, (db1, db2))
    nightly = time.strftime("%S %M %H * * * *", time.gmtime(time.time() + 40))
    jobs = [make_job("bill", schedule=nightly), make_job("report", after=["bill"]), make_job("pay", schedule="@manual")]
    for node in site.nodes:
        node.write("/etc/cronstable.d/story.yaml", json.dumps({"jobs": jobs}))
        node.sh("systemctl reload cronstable")

    # A run outlives the leader, and the end of its login session.
    wait_until(lambda: lab.list_starts("bill"), PATIENCE, "the start")
    (dead := wait_for_leader(site.nodes)).cut_power()
    db1.sh("kill $(pgrep -u shop -x sshd)")
    wait_until(lambda: "closing" in db1.sh("cat /run/systemd/sessions/*[0-9]"), PATIENCE, "the logout")
    leader = wait_for_leader([node for node in site.nodes if node is not dead])
    wait_until(lambda: "/session-" in leader.read_log(), PATIENCE, "the takeover")

    # During a silent cut, it is not retried, and new work goes to the other machine.
    db1.unplug()
    leader.ask("/jobs/backup/start", {})
    assert "passed over db1: no login within 7 s" in wait_for_row(leader, "backup", "success")["handle"]
    assert [".tar.gz" in each.sh("ls /mnt/backup") for each in (db1, db2)] == [False, True]
    assert "db1 was silent" in wait_for_row(leader, "bill", "unknown")["fail_reason"]
    wait_until(lambda: "ran as: db1/" in "".join(site.messages), PATIENCE, "the alert")
    finish("bill")
    finish("report")
    assert not lab.list_starts("report")
    db1.plug_in()
    wait_for_row(leader, "bill", "success")
    wait_for_row(leader, "report", "success")
    log = leader.type_in("logs bill")[1]
    assert ("/session-" in log, "output may be missing" in log) == (True, False)

    # An orderly restart interrupts a run.
    leader.ask("/jobs/pay/start", {})
    wait_until(lambda: lab.list_starts("pay"), PATIENCE, "the payment")
    db1.shut_down()
    db1.boot()
    wait_for_row(leader, "pay", "unknown")
    assert [[start.node for start in lab.list_starts(job["name"])] for job in jobs] == [["shop@db1"]] * 3
