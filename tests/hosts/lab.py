"""Separate hosts on a private bridge, which has no route out and no DNS."""

import json
import os
import shlex
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
import uuid
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from tests.hosts.guest import TOOLS
from tests.integration.daemon import wait_until

RECORDS = Path("/run/lab")
"""A folder that all hosts see. It is for the test's own records, and not for the product."""
UID = 2700
AS_USER = f"setpriv --reuid {UID} --regid {UID} --clear-groups"
ENVIRONMENT = {"PATH": f"{Path(sys.executable).parent}:/usr/local/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
TOKEN = uuid.uuid4().hex
PATIENCE = 240
"""Seconds for a step of the set-up. A guest is about ten times slower than this machine."""


class Start(NamedTuple):
    due: float | None
    node: str
    at: float


def make_job(name, schedule, then="true", **keys):
    """Return a job whose starts ``Lab.list_starts`` lists."""
    note = f'echo "$CRONSTABLE_JOB_NAME|$CRONSTABLE_SCHEDULED_AT|$CRONSTABLE_NODE|$(date +%s.%N)" >>{RECORDS}/starts'
    return {"name": name, "schedule": schedule, "command": f"{note}; {then}", **keys}


def call(script, prefix=(), timeout=PATIENCE):
    """Return a shell script's exit code and output."""
    # A pipe would wait for the script's background processes.
    with tempfile.TemporaryFile("w+", dir=RECORDS, errors="replace") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        code = subprocess.call([*prefix, "bash", "-ec", script], env=ENVIRONMENT, timeout=timeout, **streams)
        output.seek(0)
        return code, output.read()


def sh(script, prefix=()):
    """Return the output of a shell script that must succeed."""
    code, output = call(script, prefix)
    assert code == 0, f"{script}\n{output}"
    return output


def _list_kept_folders():
    """Return the folders of the programs that a host's own /tmp and root's home would hide."""
    paths = map(Path, (sys.prefix, sys.base_prefix, Path.cwd(), TOOLS))
    return {str(Path(*path.parts[:3])) for path in paths if path.parts[1] in ("tmp", "root")}


class Host:
    """Has its own network, name, processes, boot ID, /etc, /tmp, /mnt, /var/lib and /var/log."""

    def __init__(self, lab, name):
        self.lab, self.name, self.daemon, self.folder = lab, name, None, RECORDS / name
        self.folder.mkdir()
        self.token = TOKEN
        self._create(lab, name)

    def _create(self, lab, name):
        init = f">{self.folder}/up; sleep infinity & wait"
        self._holder = subprocess.Popen(["unshare", "-numipf", "--mount-proc", "sh", "-c", init])
        wait_until((self.folder / "up").exists, PATIENCE, name)
        self._pid = sh(f"pgrep -P {self._holder.pid}").strip()
        self.enter = ["nsenter", "-t", self._pid, "-n", "-u", "-m", "-i", "-p"]
        sh(f"ip link add {name} type veth peer name eth0 netns {self._pid}; ip link set dev {name} master br0 up")
        self.address = lab.add_address(self.sh, "eth0")
        self.sh(f"""
            hostname {name}
            cd {self.folder}
            mkdir etc work root
            mkdir -m 1777 tmp
            mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=work none /etc
            for kept in {shlex.join(_list_kept_folders())}; do mkdir ".$kept"; mount -o bind,ro "$kept" ".$kept"; done
            for own in tmp root; do mount --rbind $own /$own; done
            for empty in /mnt /var/lib /var/log; do mount -t tmpfs -o mode=755 none $empty; done
            echo {uuid.uuid4()} >boot_id
            mount --bind boot_id /proc/sys/kernel/random/boot_id
            rm -f /etc/hosts /etc/resolv.conf
            printf '%s: files\\n' hosts passwd group >/etc/nsswitch.conf
            echo cronstable:x:{UID}:{UID}::/var/lib/cronstable:/bin/sh >>/etc/passwd
            echo cronstable:x:{UID}: >>/etc/group
            install -d -o {UID} -g {UID} /var/lib/cronstable /var/log/cronstable
        """)

    def sh(self, script):
        return sh(script, self.enter)

    def write(self, path, text):
        target = Path(f"/proc/{self._pid}/root{path}")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)

    def start(self, config, program="cronstable"):
        """Start the daemon as the packaged unit does, but without systemd. Wait for its API."""
        address = "[::]" if self.lab.ipv6 else "0.0.0.0"
        web = {"listen": [f"http://{address}:8080"], "authToken": {"fromFile": "/etc/token"}}
        self.write("/etc/token", self.token)
        self.write("/etc/cronstable.d/all.yaml", json.dumps({"web": web, **config}, indent=1))
        script = f"""
            cd /var/lib/cronstable
            echo $$ >{self.folder}/pid
            NODE_HOST={self.name} exec {AS_USER} {program} -c /etc/cronstable.d >>{self.folder}/log 2>&1
        """
        self.daemon = subprocess.Popen([*self.enter, "sh", "-c", script], env=ENVIRONMENT, stdin=subprocess.DEVNULL)
        wait_until(lambda: self.ask("/summary"), PATIENCE, f"the API of {self.name}")

    def send(self, signal):
        self.sh(f"kill -{signal} $(<{self.folder}/pid)")

    def unplug(self):
        """Drop all packets from and to the host in silence, also those of the test."""
        sh(f"ip link set dev {self.name} nomaster")

    def plug_in(self):
        sh(f"ip link set dev {self.name} master br0")

    def cut_power(self):
        """Kill the processes of the daemon's user. The host is unplugged first, or its kernel would still answer."""
        self.unplug()
        self.sh(f"pkill -KILL -U {UID}")

    def ask(self, path, body=None):
        """Return the API's answer, whatever its status, or {} if there is none. A body makes the request a POST."""
        url = f"http://{f'[{self.address}]' if self.lab.ipv6 else self.address}:8080{path}"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            return {"status": error.code, "body": error.read().decode()}
        except OSError:
            return {}

    def type_in(self, command):
        """Run a command of cronstable as root. Return its exit code and output."""
        return call(f"cronstable {command}", self.enter)

    def read_log(self):
        return (self.folder / "log").read_text()


class Lab:
    """The bridge and its hosts."""

    def __init__(self, ipv6=False):
        self.ipv6, self.hosts, self._addresses = ipv6, [], 0
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
        os.umask(0o022)
        RECORDS.mkdir()
        sh(f"install -m 666 /dev/null {RECORDS}/starts; ip link add br0 address 02:00:00:00:00:01 type bridge")
        self.address = self.add_address(sh, "br0")

    def add_address(self, run, device):
        """Bring up a device with the next address, by a script for ``run``. Return the address."""
        self._addresses += 1
        prefix, suffix = ("2001:db8::", "/64 nodad") if self.ipv6 else ("192.0.2.", "/24")
        address = f"{prefix}{self._addresses}"
        run(f"ip link set lo up; ip link set {device} up; ip addr add {address}{suffix} dev {device}")
        return address

    def add(self, *names, kind=Host):
        """Return new hosts. A host's own name is a loopback address, as on Debian."""
        added = [kind(self, name) for name in names]
        self.hosts += added
        for host in self.hosts:
            others = "".join(f"{other.address} {other.name}\n" for other in self.hosts if other is not host)
            host.write("/etc/hosts", f"127.0.0.1 localhost\n::1 localhost\n127.0.1.1 {host.name}\n{others}")
        return added

    def drop(self, source, target, match=""):
        """Drop the TCP packets of one direction in silence. ``match`` narrows that, as in "tcp dport 8443"."""
        target.sh(f"""
            nft 'add table inet cut; add chain inet cut in {{ type filter hook input priority 0; }}'
            nft add rule inet cut in {"ip6" if self.ipv6 else "ip"} saddr {source.address} meta l4proto tcp {match} drop
        """)

    def cut(self, host):
        """Cut a host off from all others. The test's requests still reach it."""
        for other in self.hosts:
            self.drop(host, other)
            self.drop(other, host)

    def heal(self):
        for host in self.hosts:
            host.sh("nft 'add table inet cut; delete table inet cut'")

    def list_starts(self, job):
        """Return what has really started, by the job's own notes."""
        rows = (line.split("|") for line in (RECORDS / "starts").read_text().splitlines())
        return [
            Start(datetime.fromisoformat(due).timestamp() if due else None, node, float(at))
            for name, due, node, at in rows
            if name == job
        ]
