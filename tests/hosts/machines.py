"""Hosts that boot a whole Debian 12 under ``systemd-nspawn``, with systemd, logind and sshd."""

import contextlib
import os
import shlex
import subprocess
from pathlib import Path

from tests.hosts.guest import TOOLS
from tests.hosts.lab import ENVIRONMENT, PATIENCE, RECORDS, Host, call, sh
from tests.integration.daemon import wait_until

IMAGE = TOOLS.parent / "machine-python3.15"
_CGROUPS = Path("/sys/fs/cgroup")


def install():
    subprocess.run([Path(__file__).with_name("install-machine.sh"), IMAGE], check=True)


def _list_own_cgroups():
    """Return this process's cgroup in each hierarchy that systemd uses."""
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = {"": "."} if (_CGROUPS / "cgroup.procs").exists() else {"": "unified", "name=systemd": "systemd"}
    return [_CGROUPS / mount / paths[key].lstrip("/") for key, mount in mounts.items() if (_CGROUPS / mount).is_dir()]


def _join_new_cgroup(name):
    """Return a prefix that runs a command in a new cgroup below this process's."""
    folders = shlex.join(str(parent / name) for parent in _list_own_cgroups())
    script = f'for each in {folders}; do mkdir "$each"; echo $$ >"$each/cgroup.procs"; done; exec "$@"'
    return ["sh", "-ec", script, "-"]


@contextlib.contextmanager
def create_cgroup():
    """Yield a prefix for the command of a test. Afterwards, remove the cgroups of its machines."""
    name = f"cronstable-lab-{os.getpid()}"
    try:
        yield _join_new_cgroup(name)
    finally:
        for parent in _list_own_cgroups():
            subprocess.call(["find", parent / name, "-depth", "-type", "d", "-delete"])


class Machine(Host):
    """Has only Debian's programs and the test's records. Its files and its address outlast a restart."""

    def _create(self, lab, name):
        self._boots = 0
        sh(f"""
            ip netns add {name}
            ip link add {name} type veth peer name eth0 netns {name}
            ip link set dev {name} master br0 up
            cd {self.folder}
            mkdir changes work root
            mount -t overlay -o lowerdir={IMAGE},upperdir=changes,workdir=work none root
            echo {name} >root/etc/hostname
        """)
        self.address = lab.add_address(lambda script: sh(script, ["nsenter", f"--net=/run/netns/{name}"]), "eth0")
        self.boot()

    def boot(self):
        """Start the machine, and wait for its services."""
        self._boots += 1
        command = [
            *_join_new_cgroup(f"{self.name}-{self._boots}"),
            *("systemd-nspawn", "--boot", "--quiet", f"--directory={self.folder}/root", f"--machine={self.name}"),
            *("--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--console=passive"),
            *(f"--network-namespace-path=/run/netns/{self.name}", f"--bind={RECORDS}:{RECORDS}:norbind"),
        ]
        self.plug_in()
        self._holder = subprocess.Popen(command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self._pid = wait_until(lambda: call(f"pgrep -x -P {self._holder.pid} systemd")[1].strip(), PATIENCE, self.name)
        self.enter = ["nsenter", "-a", "-t", self._pid]
        wait_until(lambda: call("systemctl is-active multi-user.target", self.enter)[0] == 0, PATIENCE, self.name)

    def shut_down(self):
        self._holder.terminate()
        self._holder.wait(PATIENCE)

    def cut_power(self):
        self.unplug()
        sh(f"kill -KILL {self._pid}")
        self._holder.wait(PATIENCE)

    def add_user(self, name, public_key=""):
        """Add a user who can log in with the key."""
        self.sh(f"useradd --create-home --shell /bin/bash {name}")
        self.write(f"/home/{name}/.ssh/authorized_keys", public_key)
        self.sh(f"chown -R {name}: /home/{name}")

    def describe_host_key(self):
        """Return the machine's line for ``known_hosts``."""
        return f"{self.name} {self.sh('cat /etc/ssh/ssh_host_ed25519_key.pub')}"

    def read_log(self):
        return self.sh("journalctl --unit cronstable --output cat")
