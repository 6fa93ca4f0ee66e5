"""Follows "From cron to a cluster" by hand, with two servers that have left cron, and a real PostgreSQL server.

Each server has its own name, zone, users, processes and boot ID. Shell functions stand in for systemd and SSH.
"""

import os
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import datetime

import pytest

from tests.integration.daemon import wait_until
from tests.packaging.pages import DEBIAN_CERTIFICATE, REPO, Shell, read_blocks

pytestmark = pytest.mark.integration

PAGE = read_blocks("docs/install/from-cron-to-a-cluster.md")
NAMESPACES = ["unshare", "--uts", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
SERVERS = {"web1": ("ann", "Asia/Tokyo", "invoices"), "web2": ("bob", "America/Lima", "backup")}
"""The user, the zone and the own job of each server. Both also have the lines of ``worker`` and ``rotate``."""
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
    stop) kill $daemon; wait $daemon; daemon= ;;
    enable|reload-or-restart)
      if [ "${daemon-}" ]; then kill -HUP $daemon; return; fi
      env -i PATH=/usr/bin:/bin CRONSTABLE_KEEP_GOING=1 $BIN/cronstable -c /etc/cronstable.d >>~/log 2>&1 & daemon=$! ;;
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
SSH = """
ssh() { tar -cC ~/$1/disk/upper cronstable.d; }
scp() { if [ $1 = -rp ]; then cp $1 $2 ~/${3%:}; else cp ~/server.pem $2; fi; }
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
        return self._shell.run(*(f"{block}\n[ $? = 0 ]" for block in blocks))

    def leads(self):
        return '"is_leader": true' in self.run("cronstable status --json || true")


@pytest.fixture
def servers(tmp_path):
    if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this test needs root, for a mount namespace")
    (tmp_path / "ledger").touch()
    (tmp_path / "ledger").chmod(0o666)
    with ExitStack() as stack:
        yield [Server(name, tmp_path, stack) for name in SERVERS]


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


def test_the_join_changes_nothing_and_one_edit_lets_a_job_fail_over(database, servers, shell, tmp_path):
    web1, web2 = servers
    copy, migrate = PAGE["Move the history"]
    steady = [
        "invoices web1 ann Asia/Tokyo",
        "rotate web1 root Asia/Tokyo",
        "backup web2 bob America/Lima",
        "rotate web2 root America/Lima",
    ]

    def wait_for_runs(*keys):
        now = time.time()
        wait_until(lambda: all(max(read_ledger(tmp_path)[key], default=0) > now for key in keys), 60, f"runs: {keys}")

    for server in servers:
        server.run(LEAVE_CRON)
    wait_for_runs(*steady)

    for server in servers:
        server.run(*PAGE["Prepare"])
    create_database(shell, database)
    collect = PAGE["Collect the files"][0].replace("@db/", f"@127.0.0.1:{database.port}/")
    shell.run(SSH, collect.replace("&database", "\n   ttl: 3\n   <<: &database"), copy)
    for block in (migrate, *PAGE["Deploy"]):
        for server in servers:
            server.run(block)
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
    for key in steady:
        assert sorted(ledger[key]) == list(range(min(ledger[key]), max(ledger[key]) + 1)), key

    shell.run(*PAGE["Let a job fail over"], copy)
    assert "ann" in web2.run("cronstable --validate-config -c ~/site/cronstable.d || true")
    web2.run("useradd -md /var/lib/ann ann")
    for server in servers:
        server.run(*PAGE["Deploy"])
    wait_for_runs(*steady)
    web1.cut_power()
    wait_for_runs("invoices web2 ann Asia/Tokyo", *steady[2:])

    after = read_ledger(tmp_path)
    assert after.keys() - ledger.keys() == {"invoices web2 ann Asia/Tokyo"}
    invoices = after["invoices web1 ann Asia/Tokyo"] + after["invoices web2 ann Asia/Tokyo"]
    assert len(invoices) == len(set(invoices))
    assert len(after["worker web2 bob America/Lima"]) == 1
    assert web2.run("cronstable runs web1.ann.invoices -n 1000").count("web1") >= len(ledger[steady[0]])
