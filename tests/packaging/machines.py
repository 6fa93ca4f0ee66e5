"""Follows a guide on several machines.

Each machine is a directory and a port. Shell functions stand in for ``sudo``, ``useradd``, ``ssh``, ``hostname`` and
``systemctl``. The nodes share the tests' Python environment. In ``make test-install``, node-a gets its own.
The steps by hand take the place of the playbook, which ``tests/hosts`` runs on whole machines.
"""

import json
import os
import re
import sys
from contextlib import closing
from http.client import HTTPConnection

from tests.packaging.pages import REPO, read_blocks

NODES = ("node-a", "node-b", "node-c")
STAND_INS = r"""
sudo() { [ "$1" != -u ] || shift 2; "$@"; }
useradd() { :; }
ssh() { (cd; eval "$2"); }
hostname() { echo $NODE; }
systemctl() {
  local unit=~/$NODE/etc/systemd/system/cronstable.service pid=~/$NODE/pid
  case $1 in
    enable)
      local variables=$(cat $(sed -n 's/^EnvironmentFile=-//p' $unit))
      env $variables $(sed -n 's/^ExecStart=//p' $unit) >> ~/$NODE/log 2>&1 & echo $! > $pid ;;
    reload) MAINPID=$(cat $pid) bash -ec "$(sed -n 's/^ExecReload=//p' $unit)" ;;
    disable) kill $(cat $pid); wait $(cat $pid) ;;
  esac
}
"""


class Reader:
    """Types the blocks of some pages on the machines, and remembers the blocks that it has not typed."""

    def __init__(self, shell, home, ports, replacements, pages, folder="site/cronstable.d"):
        self._shell, self._home, self._replacements, self._folder = shell, home, replacements, folder
        self._ports = dict(zip((*NODES, "node-d"), ports, strict=True))
        self._blocks = {heading: blocks for page in pages for heading, blocks in read_blocks(page).items()}
        self.unused = {text for blocks in self._blocks.values() for text in blocks}
        shell.run(STAND_INS)

    def follow(self, heading, number=0, on="node-a", without=None):
        text = self._blocks[heading][number]
        self.unused.discard(text)
        if without:
            text = re.sub(f".*({without}).*", "", text)
        machine = f"export NODE={on} PORT={self._ports[on]} CRONSTABLE_URL=http://127.0.0.1:{self._ports[on]}"
        return self._shell.run(machine, f"PATH=~/{on}/usr/local/bin:$PATH", self._relocate(text, on))

    def _relocate(self, text, on):
        for old, new in self._replacements.items():
            text = text.replace(old, new)
        for node, port in {**self._ports, "localhost": self._ports[on]}.items():
            text = text.replace(f"{node}:8080", f"127.0.0.1:{port}")
        text = text.replace("/var/log/cronstable", "${HOME}/${NODE}/var/log")
        return re.sub(r" /(opt|etc|usr/local)/", rf" ~/{on}/\1/", text)

    def copy_files(self, node, *, validates=True):
        """Follow "Copy the files" for one node. A validation costs a CPU second, and a reload repeats it."""
        self.follow("Copy the files", on=node)
        program = self._home / node / "usr/local/bin/cronstable"
        real = program.readlink()
        if not validates:
            self._shell.run(f"ln -sf /bin/true {program}")
        self._shell.run(f"cd {REPO}")
        output = self.follow("Copy the files", 1, on=node)
        self._shell.run(f"ln -sf {real} {program}", "cd")
        return output

    def write_site(self):
        """Follow "Write the configuration" of the production guide, and do the editor's part."""
        self._shell.run(f"cd {REPO}")
        self.follow("Write the configuration", without="apt-get|editor")
        folder = self._home / self._folder
        (folder / "secrets/database").write_text("change-me\n")
        (folder / "secrets/webhook").write_text("https://chat.example.org/hook\n")
        for path in (*folder.glob("*.yaml"), folder / "secrets/webhook"):
            path.write_text(self._relocate(path.read_text(), "node-a"))
        self._shell.run("cd", f"export CRONSTABLE_TOKEN_FILE={folder}/secrets/token")

    def install(self, node):
        """Follow "Install". Only ``make test-install`` runs pip, for node-a. Other nodes use the checkout's program."""
        self._shell.run(f"mkdir -p ~/{node}/{{etc/default,usr/local/bin,opt/cronstable/bin}}", f"cd {REPO}")
        (self._home / node / "etc/default/cronstable").touch()
        if node == "node-a" and os.environ.get("CRONSTABLE_INSTALL_TESTS"):
            self.follow("Install", on=node)
        else:
            self._shell.run(f"ln -s {os.path.dirname(sys.executable)}/cronstable ~/{node}/opt/cronstable/bin/")
            self.follow("Install", on=node, without="-m venv|pip install")
        unit = self._home / node / "etc/systemd/system/cronstable.service"
        unit.write_text(re.sub(r"/(opt|etc)/", rf"{self._home}/{node}/\1/", unit.read_text()))
        self._shell.run("cd")

    def get(self, node, path):
        token = (self._home / self._folder / "secrets/token").read_text().strip()
        with closing(HTTPConnection("127.0.0.1", self._ports[node], timeout=60)) as connection:
            connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
            return json.load(connection.getresponse())

    def find_leader(self, nodes=NODES):
        return next((node for node in nodes if self.get(node, "/cluster")["is_leader"]), None)
