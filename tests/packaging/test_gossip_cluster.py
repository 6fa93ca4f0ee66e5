"""Follows "Three machines and no store" with real daemons, each on a loopback address of its own."""

import os
import shutil
import sys

import pytest

from tests.integration.daemon import wait_until
from tests.packaging.machines import NODES, Reader
from tests.packaging.pages import REPO

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed: apt-get install openssl"),
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has several loopback addresses"),
]

ADDRESSES = {"node-a": "127.0.0.1", "node-b": "127.0.0.2", "node-c": "127.0.0.3"}
SSH = """
ssh() { (cd ~/$1/home; eval "$2"); }
scp() { cp $1 ~/${2%%:*}/home/${2#*:}; }
"""


def set_up_cluster(shell, chat, free_ports, home):
    """Follow the page up to the start of the nodes."""
    port, *web_ports = free_ports(5)
    replacements = {
        # node-a has to recognise itself by a poll. The others find their `listen` address in `peers`.
        "-ca node-a node-b node-c": "-ca node-a=localhost node-b=127.0.0.2 node-c=127.0.0.3",
        "https://chat.example.org": f"http://127.0.0.1:{chat.server_port}",
        "*:8080": "127.0.0.1:${PORT}",
        "/var/lib/cronstable/state": "${HOME}/${NODE}/var/lib/state",
        "~/cronstable-upload": "~/$NODE/home/cronstable-upload",
        "-g cronstable": f"-g {os.getgid()}",
    }
    reader = Reader(shell, home, web_ports, replacements, ["docs/install/gossip.md"], folder="cronstable.d")
    for node in NODES:
        reader.install(node)
        (home / node / "home").mkdir()
    shell.run(SSH, f"cd {REPO}")
    reader.follow("Install", 1, without=None if os.environ.get("CRONSTABLE_INSTALL_TESTS") else "-m venv|pip install")
    assert "ca.key belongs on no node" in reader.follow("Make the certificates")
    assert ": valid, 2 jobs" in reader.follow("Write the configuration")
    for node, address in ADDRESSES.items():
        # The nodes share one machine, so each needs its own name, address and root directory.
        section = home / node / "home/cronstable-upload/cronstable.d/cluster.yaml"
        text = section.read_text().replace("*", address).replace(":8443", f":{port}")
        section.write_text(text.replace("/etc/", f"{home}/{node}/etc/") + f"  nodeName: {node}\n")
        shell.run(f"cd {REPO}")
        reader.follow("Start", on=node)
    return reader


def test_a_new_user_sets_up_three_nodes_and_renews_a_certificate(shell, chat, free_ports, tmp_path):
    reader = set_up_cluster(shell, chat, free_ports, tmp_path)
    for node in NODES:
        wait_until(lambda node=node: "3 of 3 nodes up" in reader.follow("Check", on=node), 60, "three nodes")
    assert not [*tmp_path.glob("node-*/**/ca.key"), *tmp_path.glob("node-*/home/*")]
    reader.follow("Check", 1)
    assert shell.run("cronstable audit").startswith("All ok")
    alerts = [f"Cron job 'alert-test' {news}" for news in ("has failed", "has recovered")]
    wait_until(lambda: alerts[1] in chat.subjects, 60, "the recovery")

    assert "node-c.pem expires on" in reader.follow("Renew a certificate")
    shell.run("cd ~/node-a/home")
    reader.follow("Renew a certificate", 1)
    log = tmp_path / "node-a/log"
    wait_until(lambda: "the certificates changed and are in use" in log.read_text(), 120, "the new certificate")
    assert "3 of 3 nodes up" in reader.follow("Check", on="node-b")

    reader.follow("Add nodes")
    assert (tmp_path / "cronstable.d/cluster.yaml").read_text().count("- host:") == 5
    # A node that starts well before its peers also reports that it has no quorum.
    assert [subject for subject in chat.subjects if "alert-test" in subject] == alerts
    assert not reader.unused
