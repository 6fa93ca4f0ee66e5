"""What a reader of the production guide has: bare machines, a database, a package index, a chat and a checkout."""

import json
import re
import subprocess
import sys
import threading
import time
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.conftest import LAST_RELEASE, RELEASES
from tests.hosts.guest import TOOLS
from tests.hosts.lab import PATIENCE, RECORDS, call, make_job, sh
from tests.hosts.machines import Machine
from tests.integration.daemon import wait_until
from tests.packaging.pages import DEBIAN_CERTIFICATE, REPO, is_leader_change, read_blocks

LIBRARIES = TOOLS.parent / "libraries"
GUIDE = read_blocks("docs/install/production.md")
REFERENCE = read_blocks("docs/reference/ansible.md")
EACH_SECOND = {"jobs": [make_job("second", "* * * * * * *")]}
GIT = f"git -c safe.directory={REPO} -C {REPO}"
FOLDER = "/home/admin/site/cronstable.d"


def download_libraries():
    """Fetch the wheels that the lab's index offers. This needs the network, so the outer pytest does it.

    The laptop's Ansible builds the wheels with Debian's own Python.
    """
    plugins = ("postgres", "notify-webhook", "logs", "flow", "calendars", "gossip")
    files = ["pyproject.toml", *(f"plugins/cronstable-{name}/pyproject.toml" for name in plugins)]
    commit = RELEASES[LAST_RELEASE]
    released = [subprocess.check_output(["git", "show", f"{commit}:{file}"], cwd=REPO, text=True) for file in files]
    for python, texts in (("3.11", []), ("3.15", released), ("3.15", [(REPO / file).read_text() for file in files])):
        lists = (tomllib.loads(text)["project"]["dependencies"] for text in texts)
        wanted = [line for lines in lists for line in lines if not line.startswith("cronstable")]
        wanted.append("typing-extensions")  # 3.11 needs it, but pip evaluates the markers for its own Python.
        options = ["--quiet", f"--python-version={python}", "--only-binary=:all:", f"--dest={LIBRARIES}"]
        subprocess.run(
            [sys.executable, "-m", "pip", "download", *options, "ansible-core", "hatchling", *wanted], check=True
        )


def relocate_certificate(block):
    """Let ``scp`` take a database's certificate from the records, because its host has no sshd."""
    return re.sub(rf"(\w+):{DEBIAN_CERTIFICATE}", rf"{RECORDS}/\1.pem", block)


def expect_each_second_once(lab):
    now = time.time()
    wait_until(lambda: lab.list_starts("second")[-1].due > now + 3, PATIENCE, "further runs")
    times = sorted(int(start.due) for start in lab.list_starts("second") if start.due < now)
    assert times == list(range(times[0], int(now) + 1))
    print(f"{len(times)} occurrences ran once each")


class _IndexAndChat(BaseHTTPRequestHandler):
    def do_GET(self):
        name = self.path.strip("/").rpartition("/")[2]
        self.server.site.requests.append((self.client_address[0], name))
        links = "".join(f'<a href="/{path.name}">{path.name}</a>' for path in LIBRARIES.iterdir())
        self._answer((LIBRARIES / name).read_bytes() if name.endswith(".whl") else links.encode())

    def do_POST(self):
        text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
        if not is_leader_change(text):
            self.server.site.messages.append(text)
        self._answer(b"")

    def _answer(self, body):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Site:
    """The user ``admin`` sits at ``laptop``, and has SSH and sudo on the ``nodes``.

    ``messages`` has what the chat has received, except for the changes of the leader.
    """

    def __init__(self, lab):
        self.requests, self.messages, self.output = [], [], ""
        server = ThreadingHTTPServer((lab.address, 80), _IndexAndChat)
        server.site, self.webhook = self, f"http://{lab.address}/hook-5f1c9a"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.laptop, *self.nodes = lab.add("laptop", "node-a", "node-b", "node-c", kind=Machine)
        key = sh(f"ssh-keygen -q -t ed25519 -N '' -f {RECORDS}/id_ed25519; cat {RECORDS}/id_ed25519.pub")
        for machine in (self.laptop, *self.nodes):
            machine.add_user("admin", key)
            machine.write("/etc/sudoers.d/admin", "admin ALL=(ALL) NOPASSWD: ALL\n")
            machine.write("/etc/pip.conf", f"[global]\nindex-url=http://{lab.address}/\ntrusted-host={lab.address}\n")
        self.laptop.write("/etc/ssh/ssh_known_hosts", "".join(node.describe_host_key() for node in self.nodes))
        sh(f"cd {REPO}; {GIT} ls-files --cached --others --exclude-standard | tar -cf {RECORDS}/new.tar -T -")
        self.laptop.sh(f"install -m 600 -o admin {RECORDS}/id_ed25519 ~admin/.ssh/; apt-get update")
        self.type_in(f"mkdir checkout; tar -xf {RECORDS}/new.tar -C checkout", folder="~")

    def type_in(self, script, *, on=None, folder="~/checkout", fails=False):
        """Run a script as ``admin``, and return its output."""
        prefix = [*(on or self.laptop).enter, "runuser", "-u", "admin", "--"]
        code, output = call(f"PATH=~/env/bin:/usr/local/bin:/usr/bin; cd {folder}\n{script}", prefix, timeout=900)
        self.output += output
        print(f"$ {script.strip()}\n{output[-12_000:]}")
        assert bool(code) == fails
        return output

    def write(self, name, content):
        """Write a file of the user's folder."""
        self.laptop.write(f"{FOLDER}/{name}", content if isinstance(content, str) else json.dumps(content))
        self.laptop.sh(f"chown -R admin: {FOLDER}")

    def write_configuration(self, checkout="~/checkout"):
        """Follow that section of the guide, and do the editor's part."""
        self.type_in("editor() { :; }\n" + GUIDE["Write the configuration"][0], folder=checkout)
        self.write("secrets/database", "change-me\n")
        if (certificate := RECORDS / "db.pem").exists():
            self.write("database.pem", certificate.read_text())
        self.write("secrets/webhook", f"{self.webhook}\n")
        self.share_token()

    def share_token(self):
        for node in self.nodes:
            node.token = self.laptop.sh(f"cat {FOLDER}/secrets/token").strip()

    def deploy(self, options="", *, fails=False):
        return self.type_in(f"{GUIDE['Deploy'][0].strip()} {options}", fails=fails)

    def expect_no_change(self, options=""):
        before = self.describe_nodes()
        assert re.findall(r"changed=(\d+)", self.deploy(options)) == ["0"] * len(self.nodes)
        assert self.describe_nodes() == before

    def describe_nodes(self):
        """Return what a deployment can change on each node."""
        files = "ls -A /etc /opt; ls -ld /opt/cronstable; find /etc/cronstable.d -type f -printf '%p %i %T@\\n' | sort"
        return [node.sh(f"systemctl show -p InvocationID -p ExecReload cronstable; {files}") for node in self.nodes]

    def list_processes(self):
        return [node.sh("systemctl show -p InvocationID cronstable") for node in self.nodes]

    def list_versions(self):
        return [node.ask("/summary").get("version") for node in self.nodes]
