"""Follows "From cron to a cluster" by hand, with two servers that have left cron, and a real PostgreSQL server.

Each server has its own name, zone, users, processes and boot ID. Shell functions stand in for systemd and SSH.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import datetime
from functools import partial

import pytest

from tests.integration.daemon import wait_until
from tests.packaging.pages import DEBIAN_CERTIFICATE, REPO, Shell, read_blocks

pytestmark = pytest.mark.integration

PAGE = read_blocks("docs/install/from-cron-to-a-cluster.md")
NODES = read_blocks("docs/operations/nodes.md")
NEW_SERVER = read_blocks("docs/reference/ansible.md")["A new server for imported jobs"]
NAMESPACES = ["unshare", "--uts", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
SERVERS = {
    "web1": ("ann", "Asia/Tokyo", "invoices"),
    "web2": ("bob", "America/Lima", "backup"),
    "web3": ("bob", "Europe/Berlin", "backup"),
    "web4": ("ann", "Asia/Tokyo", "invoices"),
}
"""The user, the zone and the own job of each server. All also have the lines of ``worker`` and ``rotate``."""
BOOT = r"""
hostname $HOST
mkdir -p disk/{upper,work,lib,spool/cron/crontabs}
mount -t overlay -o lowerdir=/etc,upperdir=disk/upper,workdir=disk/work none /etc
mount --bind disk/lib /var/lib; mount --bind disk/spool /var/spool
for folder in /run /var/log /etc/cron.d; do mkdir -p $folder; mount -t tmpfs -o mode=755 none $folder; done
cat /proc/sys/kernel/random/uuid >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir /run/cronstable; touch /run/ledger; mount --bind ../ledger /run/ledger
for job in worker rotate invoices backup; do
  echo 'echo ${0##*/} $(hostname) $(id -un) "$CRONSTABLE_TIMEZONE $CRONSTABLE_SCHEDULED_AT" >>/run/ledger' >/run/$job
  chmod 755 /run/$job
done
sudo() { "$@"; }
make() { :; }
systemctl() {
  case $1 in
    stop|disable) kill $daemon; wait $daemon; daemon= ;;
    enable|reload-or-restart)
      [ "$*" != "enable cronstable" ] || return 0
      if [ "${daemon-}" ]; then kill -HUP $daemon; return; fi
      env -i PATH=/usr/bin:/bin HOME=$HOME CRONSTABLE_KEEP_GOING=1 $BIN/cronstable -c /etc/cronstable.d >>~/log 2>&1 &
      daemon=$! ;;
  esac
}
"""
LEAVE_CRON = r"""
rm -rf /etc/cronstable.d /etc/timezone; ln -sf /usr/share/zoneinfo/$ZONE /etc/localtime
for user in ann bob; do userdel $user 2>/dev/null || true; done
useradd -md /var/lib/$OWNER $OWNER
printf '%s\n' '@reboot /run/worker' "* * * * * /run/$JOB" |
  install -m 600 -o $OWNER /dev/stdin /var/spool/cron/crontabs/$OWNER
echo '* * * * * root /run/rotate' >/etc/crontab
cronstable init /etc/cronstable.d
cronstable import crontab --all --into /etc/cronstable.d
sed -i 's/"\* \* \* \* \*"/"* * * * * * *"/' /etc/cronstable.d/$HOST.*  # A crontab cannot say "each second".
cronstable switch from-cron && systemctl enable --now cronstable
"""
SSH = r"""
ssh() {
  case $2 in
    sudo) tar -cC ~/$1/disk/upper cronstable.d ;;
    "sudo sh"*) (sudo() { "$@"; }; eval "${2//\/etc/$HOME/$1/disk/upper}") ;;
    *) (cd ~/$1; eval "$2") ;;
  esac
}
scp() { cp ~/server.pem $2; }
"""


class Server:
    """A server whose disk outlasts a power cut. Commands are typed as root, in the checkout."""

    def __init__(self, name, folder, stack):
        self.name, self._folder, self._stack = name, folder / name, stack
        self._folder.mkdir()
        self.boot()

    def boot(self):
        programs = os.path.dirname(sys.executable)
        env = {"PATH": f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin", "BIN": programs, "HOME": str(self._folder)}
        env |= dict(zip(("HOST", "OWNER", "ZONE", "JOB"), (self.name, *SERVERS[self.name]), strict=True))
        self._power = self._stack.enter_context(ExitStack())
        self._shell = self._power.enter_context(Shell(self._folder, env, NAMESPACES))
        self._shell.run(BOOT, f"cd {REPO}")

    def cut_power(self):
        self._power.close()

    def run(self, *blocks):
        # The shell's `set -e` passes over a failure inside an `&&` list.
        checked = (block.replace("\nrm -r ~", "\n[ $? = 0 ]\nrm -r ~") for block in blocks)
        return self._shell.run(*(f"{block}\n[ $? = 0 ]" for block in checked))

    def leads(self):
        return '"is_leader": true' in self.run("cronstable status --json || true")


@pytest.fixture
def boot(tmp_path):
    if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this test needs root, for a mount namespace")
    (tmp_path / "ledger").touch()
    (tmp_path / "ledger").chmod(0o666)
    with ExitStack() as stack:
        yield lambda name: Server(name, tmp_path, stack)


def create_database(shell, database):
    (block,) = read_blocks("docs/install/production.md")["Create the database"]
    shell.run(f"export PGHOST=127.0.0.1 PGPORT={database.port} PGUSER=postgres", 'sudo() { "${@:3}"; }')
    shell.run(block.replace(DEBIAN_CERTIFICATE, "~/server.pem"))


def read_ledger(folder):
    """Return the due times of the runs, by job, server, user and zone. An ``@reboot`` run has 0."""
    ledger = defaultdict(list)
    for line in (folder / "ledger").read_text().splitlines():
        key, _, due = line.rpartition(" ")
        ledger[key.strip()].append(int(datetime.fromisoformat(due).timestamp()) if due else 0)
    return ledger


def wait_for_ledger(folder, *keys):
    now = time.time()
    wait_until(lambda: all(max(read_ledger(folder)[key], default=0) > now for key in keys), 60, f"runs: {keys}")


def upload(shell, servers):
    shell.run(PAGE["Move the history"][0].replace("web1 web2", " ".join(server.name for server in servers)))


def deploy(shell, servers):
    upload(shell, servers)
    for server in servers:
        server.run(*PAGE["Deploy"])


def move_history(shell, servers):
    upload(shell, servers)
    for server in servers:
        server.run(*PAGE["Prepare"], PAGE["Move the history"][1])


def form_cluster(shell, database, servers):
    create_database(shell, database)
    collect = PAGE["Collect the files"][0].replace("@db/", f"@127.0.0.1:{database.port}/")
    shell.run(SSH, collect.replace("&database", "\n   ttl: 3\n   <<: &database"))
    move_history(shell, servers)
    deploy(shell, servers)


def list_skipped(row):
    first = int(datetime.fromisoformat(row["scheduled_at"]).timestamp())
    return range(first, first + row.get("skipped_count", 1))


def test_the_join_changes_nothing_and_one_edit_lets_a_job_fail_over(database, boot, shell, tmp_path):
    web1, web2 = servers = [boot("web1"), boot("web2")]
    steady = [
        "invoices web1 ann Asia/Tokyo",
        "rotate web1 root Asia/Tokyo",
        "backup web2 bob America/Lima",
        "rotate web2 root America/Lima",
    ]

    wait_for_runs = partial(wait_for_ledger, tmp_path)

    for server in servers:
        server.run(LEAVE_CRON)
    wait_for_runs(*steady)

    form_cluster(shell, database, servers)
    wait_until(lambda: web2.run("cronstable status || true").startswith("2 of 2 nodes up"), 60, "both nodes")
    assert web1.leads()
    wait_for_runs(*steady)

    web1.run("systemctl stop")
    web1.cut_power()
    wait_until(web2.leads, 60, "web2 to lead")
    web1.boot()
    web1.run("systemctl enable", "cronstable health --strict --wait 60")
    web2.run("cronstable drain", "cronstable undrain")
    wait_until(web1.leads, 60, "web1 to lead again")
    wait_for_runs(*steady)

    ledger = read_ledger(tmp_path)
    assert {key: len(times) for key, times in ledger.items() if key not in steady} == {
        "worker web1 ann Asia/Tokyo": 2,
        "worker web2 bob America/Lima": 1,
    }
    # A restart starts only a job's newest time. Each older one has a row, and no other time is absent.
    missed = json.loads(web2.run("cronstable runs --outcome missed -n 1000 --json"))["runs"]
    assert {row["skip_cause"] for row in missed} <= {"overtaken"}
    for key in steady:
        job, server, *_ = key.split()
        rows = [row for row in missed if row["node"] == server and row["job"].endswith(job)]
        times = sorted([*ledger[key], *(at for row in rows for at in list_skipped(row))])
        assert times == list(range(times[0], times[-1] + 1)), key

    shell.run(*PAGE["Let a job fail over"])
    upload(shell, [web2])
    assert "ann" in web2.run("cronstable --validate-config -c ~/cronstable-upload/cronstable.d || true")
    web2.run("useradd -md /var/lib/ann ann")
    deploy(shell, servers)
    wait_for_runs(*steady)
    web1.cut_power()
    wait_for_runs("invoices web2 ann Asia/Tokyo", *steady[2:])

    after = read_ledger(tmp_path)
    assert after.keys() - ledger.keys() == {"invoices web2 ann Asia/Tokyo"}
    invoices = after["invoices web1 ann Asia/Tokyo"] + after["invoices web2 ann Asia/Tokyo"]
    assert len(invoices) == len(set(invoices))
    assert len(after["worker web2 bob America/Lima"]) == 1
    assert web2.run("cronstable runs web1.ann.invoices -n 1000").count("web1") >= len(ledger[steady[0]])


@pytest.mark.release
def test_servers_are_added_replaced_retired_and_taken_back_to_cron(database, boot, shell, tmp_path):
    web1, web2, web3, web4 = map(boot, SERVERS)
    wait_for_runs = partial(wait_for_ledger, tmp_path)
    site = "~/site/cronstable.d"
    for server in (web1, web2, web3):
        server.run(LEAVE_CRON)
    form_cluster(shell, database, [web1, web2])

    shell.run(*NODES["Add a server"])
    move_history(shell, [web3])
    deploy(shell, [web1, web2, web3])
    wait_for_runs("backup web3 bob Europe/Berlin", "invoices web1 ann Asia/Tokyo")

    web4.run("rm -rf /etc/cronstable.d; userdel ann || true; useradd -md /var/lib/ann ann", *NEW_SERVER)
    deploy(shell, [web4])
    web1.run("tar -cf ~/../crontabs.tar /etc/crontab /var/spool/cron/crontabs")
    web4.run("tar -xf ~/../crontabs.tar -C /")
    # These jobs are always due, so the old server gets the edit first.
    shell.run(*NODES["Replace a server"])
    deploy(shell, [web1, web2, web3, web4])
    web1.run(*NODES["Retire a server"])
    wait_for_runs("invoices web4 ann Asia/Tokyo", "rotate web4 root Asia/Tokyo")
    assert "web1" in web4.run("cronstable runs web1.ann.invoices -n 1000")

    web3.run(*NODES["Retire a server"])
    shell.run(f"rm {site}/web3.*", *PAGE["Let a job fail over"])
    web2.run("useradd -md /var/lib/ann ann", "echo sesame >/etc/cronstable.d/secrets/own")
    deploy(shell, [web4, web2])  # As above: the page asks for a deployment between two due times.
    assert "web3" not in web2.run("ls /etc/cronstable.d")
    assert web2.run("cat /etc/cronstable.d/secrets/own") == "sesame\n"

    one, last = NODES["Go back to cron"]
    active = "grep -h '^[*@]' /etc/crontab /var/spool/cron/crontabs/*"
    assert "web1.ann.invoices" in web4.run(*NODES["Retire a server"], f"! {one}")
    assert re.findall(r"/run/(\w+)", web4.run(active)) == ["rotate", "worker"]
    shell.run(f"rm {site}/web1.etc-crontab.yaml; sed -i '/name: web1.ann.worker/,/lineChecksum/d' {site}/web1.ann.yaml")
    deploy(shell, [web2])
    wait_for_runs("invoices web2 ann Asia/Tokyo")

    web2.run("systemctl disable", last)
    web4.run(last)
    assert re.findall(r"/run/(\w+)", web4.run(active)) == ["rotate", "worker", "invoices"]
    ledger = read_ledger(tmp_path)
    for job in ("invoices", "rotate"):
        times = [due for key in ledger if key.startswith(job) and key.endswith("Tokyo") for due in ledger[key]]
        assert len(times) == len(set(times)), job
    assert not list(tmp_path.glob("web?/cronstable-upload"))
