"""Sets up clusters in a lab as the manual does, and watches their runs."""

import time
from pathlib import Path

from tests.hosts.lab import AS_USER, PATIENCE, RECORDS, UID, make_job, sh
from tests.hosts.nfs import SHARE
from tests.integration.daemon import wait_until

PERIOD = 5
TICK = make_job("tick", f"*/{PERIOD} * * * * * *")


def run_as_postgres(database, script):
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    return database.sh(f"cd /var/lib/cronstable; PATH={programs}:$PATH {AS_USER} sh -e <<'END'\n{script}\nEND")


def start_postgres(database):
    run_as_postgres(database, """pg_ctl -D pg -l pg.log -o "-h '*' -k /tmp -c ssl=on" start""")


def set_up_postgres(lab, name="db"):
    """Add the host ``lab.database``, with TLS and a password. Return the nodes' sections.

    The self-signed certificate is copied to ``NAME.pem`` in the records.
    """
    (lab.database,) = lab.add(name)
    create_files = f"""
        initdb --no-sync -D pg -U postgres -A trust
        echo 'hostssl all all all scram-sha-256' >>pg/pg_hba.conf
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout pg/server.key -out pg/server.crt
    """
    create_role = """
        psql -h /tmp -U postgres -c "CREATE ROLE cronstable LOGIN PASSWORD 'change-me'"
        psql -h /tmp -U postgres -c 'CREATE DATABASE cronstable OWNER cronstable'
    """
    run_as_postgres(lab.database, create_files)
    lab.database.sh(f"install -m 644 /var/lib/cronstable/pg/server.crt {RECORDS}/{name}.pem")
    start_postgres(lab.database)
    run_as_postgres(lab.database, create_role)
    store = {"url": f"postgresql://cronstable@{name}/cronstable?sslmode=require", "password": {"value": "change-me"}}
    return {section: {"backend": "postgres", "postgres": store} for section in ("cluster", "state")}


def set_up_gossip(nodes):
    """Install the certificates and the cluster's section. Return the nodes' other sections."""
    sh(f"""
        cronstable certs --production {RECORDS}/ca {" ".join(node.name for node in nodes)}
        cronstable certs {RECORDS}/ca >{RECORDS}/cluster.yaml
    """)
    install = f"install -D -m 640 -g {UID}"
    for node in nodes:
        node.sh(f"""
            {install} {RECORDS}/cluster.yaml /etc/cronstable.d/cluster.yaml
            {install} {RECORDS}/ca/ca.pem /etc/cronstable/ca.pem
            {install} {RECORDS}/ca/{node.name}.pem /etc/cronstable/node.pem
            {install} {RECORDS}/ca/{node.name}.key /etc/cronstable/node.key
        """)
    return {"state": {"path": "/var/lib/cronstable/state"}}


def set_up_nfs(lab, nodes, version):
    for node in nodes:
        lab.mount(node, version)
    return {"cluster": {"backend": "filesystem", "filesystem": {"path": SHARE}}, "state": {"path": SHARE}}


def start_cluster(lab, setup, count, **config):
    """Start nodes on ``postgres``, ``gossip`` or ``nfs-VERSION``. Return them once all agree that the first leads."""
    nodes = lab.add(*(f"node-{letter}" for letter in "abcde"[:count]))
    if setup == "postgres":
        config |= set_up_postgres(lab)
    elif setup == "gossip":
        config |= set_up_gossip(nodes)
    else:
        config |= set_up_nfs(lab, nodes, setup.removeprefix("nfs-"))
    for node in nodes:
        node.start(config)
        if setup != "gossip":
            wait_for_leader(nodes[:1])
    wait_until_whole(nodes)
    wait_for_leader(nodes[:1])
    return nodes


def wait_until_whole(nodes):
    def is_whole(node):
        return node.ask("/summary").get("nodes", {}).get("up") == len(nodes) and node.ask("/cluster").get("quorate")

    wait_until(lambda: all(map(is_whole, nodes)), PATIENCE, "all nodes to see each other")


def wait_for_leader(nodes):
    (leader,) = wait_until(lambda: [n for n in nodes if n.ask("/cluster").get("is_leader")], PATIENCE, "a leader")
    return leader


def watch_ticks(lab, seconds):
    """Wait for a start of ``TICK`` that is due ``seconds`` from now or later. Return all its starts."""
    end = time.time() + seconds
    wait_until(lambda: any(start.due >= end for start in lab.list_starts("tick")), seconds + PATIENCE, "a tick")
    return lab.list_starts("tick")


def expect_each_tick_once(lab, may_miss=False):
    times = sorted(int(start.due) for start in watch_ticks(lab, 2 * PERIOD))
    assert times == (sorted(set(times)) if may_miss else list(range(times[0], times[-1] + 1, PERIOD)))
