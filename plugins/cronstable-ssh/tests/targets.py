"""Real SSH servers on the loopback address. Each has its own keys, accounts, processes and home."""

import os
import runpy
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil
import pytest

SYSTEMS = runpy.run_path(str(Path(__file__).with_name("systems.py")))
SSHD = "/usr/sbin/sshd"
UID = 2801
ISOLATE = ["unshare", "--pid", "--mount-proc", "--kill-child"]
CHEAP_LOGINS = "KexAlgorithms curve25519-sha256"


def create_key(path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path], check=True)
    return Path(f"{path}.pub").read_text()


class Target:
    """A host with the user ``worker``, whose login shell is ``shell``. The shell code ``prelude`` runs at each boot.

    ``system`` selects ``/bin/sh`` and the tools: dash, bash, busybox or uutils. The default is the machine's own.
    """

    def __init__(self, folder, key, shell="/bin/sh", prelude="", key_options="restrict", options="", system=None):
        self.folder, self.name, self.home, self.prelude = folder, folder.name, folder / "home", prelude
        self.runs = self.home / ".cronstable/runs" / self.name
        self.home.mkdir(parents=True)
        os.chown(self.home, UID, UID)
        if system:
            mount = SYSTEMS["prepare_system"](system, folder / "bin", is_bare=system == "busybox")
            self.prelude = f"{mount}\n{prelude}"
        # This socket keeps the port from other tests while the server is down.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port, self.host_key = self.reservation.getsockname()[1], create_key(folder / "key")
        (folder / "authorized").write_text(f"{key_options} {key}")
        (folder / "passwd").write_text(
            f"root:*:0:0::/:/bin/false\nsshd:*:990:65534::/:/bin/false\nworker:*:{UID}:{UID}::{self.home}:{shell}\n"
        )
        (folder / "config").write_text(
            f"ListenAddress 127.0.0.1:{self.port}\nHostKey {folder}/key\nAuthorizedKeysFile {folder}/authorized\n"
            f"AllowUsers worker\nAuthenticationMethods publickey\nPidFile none\nStrictModes no\n"
            f"SetEnv MACHINE={self.name}\n{options}\n"
        )
        self.boot()

    def boot(self):
        script = f"""
            mount -t tmpfs -o mode=755 none /run
            mkdir /run/sshd
            mount --bind passwd /etc/passwd
            {self.prelude}
            {SSHD} -De -f "$PWD/config" & wait
        """
        with (self.folder / "log").open("w") as log:
            self.process = subprocess.Popen([*ISOLATE, "sh", "-ec", script], cwd=self.folder, stderr=log)
        while "listening" not in self.read_log():
            assert self.process.poll() is None, self.read_log()
            time.sleep(0.01)

    def cut_power(self):
        if self.process.poll() is None:
            psutil.Process(self.process.pid).children()[0].kill()
            self.process.wait()

    def read_log(self):
        return (self.folder / "log").read_text()

    def count_logins(self):
        return self.read_log().count("Accepted publickey")

    def find(self, text):
        """Return the processes whose command line contains the text."""
        found = []
        for process in psutil.Process(self.process.pid).children()[0].children(recursive=True):
            with suppress(psutil.Error):
                found += [process] if text in " ".join(process.cmdline()) else []
        return found

    def signal_sshd(self, method, text="sshd"):
        for process in self.find(text):
            with suppress(psutil.Error):
                getattr(process, method)()

    @contextmanager
    def silence(self):
        """Answer on no connection, and close none. The runs go on."""
        self.signal_sshd("suspend")
        try:
            yield
        finally:
            self.signal_sshd("resume")


class Targets:
    """The hosts of a test. ``config`` is the client's file for all of them. Any other name is a closed port."""

    def __init__(self, folder, stack, client_options):
        self.folder, self.config, self._stack = folder, folder / "config", stack
        self._key = create_key(folder / "key")
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        self.closed_port = closed.getsockname()[1]
        self.config.write_text(
            f"Host *\nHostName 127.0.0.1\nPort {self.closed_port}\nUser worker\nIdentityFile {folder}/key\n"
            f"IdentityAgent none\nUserKnownHostsFile {folder}/known_hosts\nGlobalKnownHostsFile none\n"
            f"{client_options}\n"
        )

    def add(self, name, **options):
        target = Target(self.folder / name, self._key, **options)
        self._stack.enter_context(target.reservation)
        self._stack.callback(target.cut_power)
        with (self.folder / "known_hosts").open("a") as file:
            file.write(f"[127.0.0.1]:{target.port} {target.host_key}")
        self.configure(name, f"Port {target.port}")
        return target

    def configure(self, name, options):
        """Give a host options that override its earlier ones."""
        self.config.write_text(f"Host {name}\n{options}\n{self.config.read_text()}")

    def section(self, command, hosts=("db1",), **keys):
        return {"hosts": list(hosts), "command": command, "configFile": str(self.config), **keys}


@contextmanager
def open_targets(client_options=CHEAP_LOGINS):
    if not (shutil.which(SSHD) and shutil.which("ssh")):
        pytest.skip("needs OpenSSH: apt-get install openssh-server openssh-client")
    if not shutil.which("unshare") or subprocess.run([*ISOLATE, "true"], capture_output=True).returncode:
        pytest.skip("a private sshd needs root on Linux")
    with tempfile.TemporaryDirectory(prefix="cronstable-", dir="/tmp") as folder, ExitStack() as stack:
        os.chmod(folder, 0o755)
        yield Targets(Path(folder), stack, client_options)
