"""One machine with real systemd, the packaged unit and the file of ``init`` reboots, or restarts its service."""

import email.policy
import json
import time

import pytest
from aiosmtpd.controller import Controller

from tests.hosts.lab import PATIENCE, RECORDS, call, make_job, sh
from tests.hosts.machines import Machine
from tests.hosts.sites import GIT, LIBRARIES
from tests.integration.daemon import wait_until
from tests.packaging.pages import REPO

pytestmark = [pytest.mark.machines, pytest.mark.usefixtures("libraries")]
MAIN = "/etc/cronstable.d/cronstable.yaml"


class Inbox(list):
    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.append(f"{message['Subject']}\n{message.get_content()}")
        return "250 OK"

    def find(self, text):
        return [each for each in self if text in each]


def install(lab):
    (machine,) = lab.add("vm", kind=Machine)
    sh(f"cd {REPO}; {GIT} ls-files --cached --others --exclude-standard | tar -cf {RECORDS}/new.tar -T -")
    sh(f"cp -r {LIBRARIES} {RECORDS}/wheels")
    machine.sh(f"""
        mkdir /srv/checkout; cd /srv/checkout; tar -xf {RECORDS}/new.tar
        python3.15 -m venv /opt/cronstable
        /opt/cronstable/bin/pip install --no-index --find-links {RECORDS}/wheels . ./plugins/cronstable-fs
        /opt/cronstable/bin/cronstable init /etc/cronstable.d
        sed -i 's/to: ""/to: ops@example.org/; s/smtpHost: localhost/smtpHost: {lab.address}/' {MAIN}
        install -m 644 packaging/systemd/cronstable.service /etc/systemd/system/
        useradd retired
    """)
    machine.write("/etc/systemd/system/cronstable.service.d/root.conf", "[Service]\nUser=root\n")
    return machine


def reboot(machine):
    machine.shut_down()
    machine.boot()
    return time.time()


def test_a_reboot_runs_the_other_jobs_and_a_refused_start_is_told_once(lab):
    inbox = Inbox()
    Controller(inbox, hostname=lab.address, port=25, server_hostname="lab").start()
    machine = install(lab)
    for name, keys in {"backup": {}, "old": {"user": "retired"}, "report": {}}.items():
        job = make_job(name, "*/2 * * * * * *", **keys)
        machine.write(f"/etc/cronstable.d/{name}.yaml", json.dumps({"jobs": [job]}))
    machine.sh("systemctl enable --now cronstable")
    wait_until(lambda: all(map(lab.list_starts, ("backup", "old", "report"))), PATIENCE, "all jobs")

    machine.sh("userdel --force retired; echo ' - [' >>/etc/cronstable.d/report.yaml")
    booted_at = reboot(machine)
    wait_until(lambda: lab.list_starts("backup")[-1].at > booted_at + 5, PATIENCE, "the backup")
    assert max(start.at for job in ("old", "report") for start in lab.list_starts(job)) < booted_at
    (message,) = wait_until(lambda: inbox.find("only a part of its configuration"), PATIENCE, "the message")
    status = call("/opt/cronstable/bin/cronstable status", machine.enter)[1]
    print(message, status, sep="\n")
    for text in (message, status):
        assert "unknown user `retired`" in text
        assert "report.yaml:1:" in text

    machine.sh(f"sed -i 's/^state:/stat:/' {MAIN}")
    booted_at = reboot(machine)
    count_tries = "systemctl show --value --property NRestarts cronstable"
    wait_until(lambda: int(machine.sh(count_tries)) >= 3, PATIENCE, "three more tries")
    assert time.time() - booted_at > 20
    (message,) = inbox.find("does not start")
    print(message)
    assert "cronstable.yaml:" in message

    machine.sh(f"useradd retired; sed -i 's/^stat:/state:/' {MAIN}; sed -i 's/ - \\[$//' /etc/cronstable.d/report.yaml")
    mended_at = time.time()
    for job in ("old", "report"):
        wait_until(lambda job=job: lab.list_starts(job)[-1].at > mended_at, PATIENCE, job)
    wait_until(lambda: inbox.find("the configuration is valid again"), PATIENCE, "the message about the repair")
    assert "downtime" in machine.sh("/opt/cronstable/bin/cronstable runs report -n 500 --json")


def test_a_server_that_has_left_cron_keeps_its_programs(lab):
    machine = install(lab)
    machine.write("/srv/talk", "while echo out && echo err >&2; do sleep 0.1; done\n")
    starts = ("nohup {} &", "nohup {} >/dev/null 2>&1 &", "setsid -f {}", "setsid -f {} >/dev/null 2>&1")
    jobs = [make_job(f"app-{n}", "@reboot", each.format("sh /srv/talk")) for n, each in enumerate(starts)]
    backup = "while [ -e /srv/busy ]; do sleep 0.1; done"
    jobs.append(make_job("backup", "* * * * * * *", backup, concurrencyPolicy="Forbid"))
    machine.write("/etc/cronstable.d/jobs.yaml", json.dumps({"defaults": {"captureStdout": True}, "jobs": jobs}))
    machine.sh("cp -r /srv/checkout/packaging/from-cron/* /etc/systemd/system/; systemctl enable --now cronstable")

    def list_programs():
        time.sleep(3)  # A second copy would have started by now, and a closed pipe would have ended a program.
        # The shell forks for `sleep`, and the child briefly has the same command line.
        return machine.sh("ps -o pid=,etimes=,args= -C sh | awk '$2 > 0 && $4 == \"/srv/talk\" { print $1 }'").split()

    wait_until(lambda: all(lab.list_starts(job["name"]) for job in jobs), PATIENCE, "all jobs")
    programs = list_programs()
    assert len(programs) == len(starts)
    machine.sh("systemctl restart cronstable; touch /srv/busy")
    assert list_programs() == programs

    before = lab.list_starts("backup")
    machine.sh("systemctl kill --kill-who=main --signal=KILL cronstable")
    wait_until(lambda: "outlived its daemon" in machine.read_log(), PATIENCE, "the next daemon")
    assert (list_programs(), lab.list_starts("backup")) == (programs, before)
    machine.sh("rm /srv/busy")
    wait_until(lambda: lab.list_starts("backup") != before, PATIENCE, "the next backup")
    assert "interrupted" in machine.sh("/opt/cronstable/bin/cronstable runs backup -n 500")

    machine.sh("systemctl disable --now cronstable")
    assert list_programs() == programs
