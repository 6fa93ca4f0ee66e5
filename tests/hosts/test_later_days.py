"""Follows "Looking after the nodes", and meets the role's guard, on machines with real systemd."""

import re

import pytest
import trustme

from tests.hosts.clusters import run_as_postgres, set_up_postgres
from tests.hosts.lab import make_job
from tests.hosts.sites import EACH_SECOND, FOLDER, GUIDE, REFERENCE, Site, expect_each_second_once
from tests.integration.daemon import wait_until
from tests.packaging.pages import REPO, read_blocks

pytestmark = [pytest.mark.machines, pytest.mark.usefixtures("libraries")]

PAGE = read_blocks("docs/operations/nodes.md")
REMOVE = PAGE["Retire a server"][0] + REFERENCE["Remove cronstable from a node"][0]
COMMIT = "git init -q; git add .; git commit -qm edit"


def set_up(lab):
    """Return a site in git. Two nodes are enough, so node-a is left out."""
    set_up_postgres(lab)
    site = Site(lab)
    site.nodes.pop(0).shut_down()
    site.write_configuration()
    site.type_in("sed -i /node-a/d ~/site/inventory.yml; sudo apt-get install -qy git")
    site.type_in(f"sed -i 's/minNodes: 3/minNodes: 2/' {FOLDER}/common.yaml")
    site.type_in(f"git config --global user.name admin; git config --global user.email admin@laptop; {COMMIT}")
    site.type_in(COMMIT, folder="~/site")
    return site


def run_job(node, name):
    return node.sh(f"cronstable run {name} --wait; cronstable logs {name}")


def issue_certificate():
    issued = trustme.CA().issue_cert("node-b", "node-c")
    return issued.cert_chain_pems[0].bytes().decode(), issued.private_key_pem.bytes().decode()


def write_certificate(site):
    certificate, key = issue_certificate()
    site.write("web.pem", certificate)
    site.write("secrets/web.key", key)


def test_the_unit_changes_in_a_rolling_restart(lab):
    site = set_up(lab)
    b, c = site.nodes
    default_user, override = PAGE["Run a job as another user"]
    site.type_in("".join([*PAGE["Get a job's program to the nodes"], default_user]))
    site.write("second.yaml", EACH_SECOND)
    site.deploy()
    b.sh("install -m 600 -o cronstable /etc/hostname /var/lib/cronstable/own")

    secret = 'a "secret" $HOME \\n `x`'
    site.laptop.write("/home/admin/secret", secret)
    site.type_in(REFERENCE["The unit"][0] + "echo key >~/key")
    encrypt = "ansible-vault encrypt_string --vault-pass-file ~/key --stdin-name KEY <~/secret"
    site.type_in(f"{encrypt} | sed 's/^/      /' >>~/site/inventory.yml; echo >>~/site/inventory.yml\n{override}")
    site.write("zone.yaml", {"jobs": [make_job("zone", "@yearly", timezone="${SHOP_ZONE}")]})
    output = site.deploy("--vault-pass-file ~/key -vvv")
    assert "another user or group" in output
    assert "`x`" not in output + b.sh("journalctl")
    assert f"KEY={secret}\0" in b.sh("cat /proc/$(systemctl show --value -p MainPID cronstable)/environ")
    assert ("www-data" in run_job(b, "cleanup"), "as cronstable" in run_job(c, "report")) == (True, True)
    site.expect_no_change("--vault-pass-file ~/key")

    processes = site.list_processes()
    site.type_in("echo '      Nize=5' >>~/site/inventory.yml")
    assert "cronstable_unit_override, line 6" in site.deploy("--vault-pass-file ~/key", fails=True)
    site.type_in("sed -i s,Nize=5,ExecStartPre=/bin/false, ~/site/inventory.yml")
    assert re.search(r"this node runs \S+ again", site.deploy("--vault-pass-file ~/key", fails=True))
    assert len(set(processes) & set(site.list_processes())) == 1

    # The default user goes first, because a daemon of www-data could not run its jobs.
    site.type_in(f"sed -i /ExecStartPre/d ~/site/inventory.yml; sed -i '/user: cronstable/d' {FOLDER}/common.yaml")
    site.deploy("--vault-pass-file ~/key")
    site.type_in("sed -i 's/Berlin/Paris/; s/=root/=www-data/; /Group=/d; /StateDirectory/d' ~/site/inventory.yml")
    assert "timezone: *** -> ***" in site.deploy("--vault-pass-file ~/key")
    assert b.sh("runuser -u www-data cat /var/lib/cronstable/own") == "node-b\n"
    assert b.sh("find /etc/cronstable.d ! -group www-data") == ""
    expect_each_second_once(lab)
    assert site.messages == []


def test_a_root_daemon_leaves_the_home_to_its_user(lab):
    """node-b has run without the override, and node-c starts with it."""
    site = set_up(lab)
    b, c = site.nodes
    default_user, override = PAGE["Run a job as another user"]
    job = {"name": "home", "schedule": "@yearly", "command": "umask 77; touch ~/own; mktemp -p ."}
    site.write("home.yaml", {"jobs": [job]})
    site.type_in(default_user)
    site.deploy("--limit node-b")
    run_job(b, "home")

    b.sh("systemctl stop cronstable")  # The last running node cannot be drained.
    site.type_in(override)
    site.deploy()
    for node in site.nodes:
        run_job(node, "home")
        assert node.sh("find /var/lib/cronstable ! -user cronstable") == ""
        assert "www-data" in run_job(node, "cleanup")
        assert ".node-" in node.sh("ls -A /var/lib/cronstable-root")

    site.type_in(f"rm {FOLDER}/cleanup.yaml")
    site.deploy()
    site.type_in("git checkout inventory.yml", folder="~/site")
    site.deploy()
    for node in site.nodes:
        run_job(node, "home")
        assert node.sh("find /var/{lib,log}/cronstable ! -user cronstable") == ""
    assert site.messages == []
    site.type_in(REMOVE, on=c, folder="~")
    assert c.sh("find /var -name '*cronstable*'") == ""


def test_the_guard_tls_a_pipeline_and_the_end_of_a_node(lab):
    site = set_up(lab)
    b, c = site.nodes
    site.type_in("cp -a ~/site ~/old")
    site.write("billing.yaml", {"jobs": [make_job("charge", "@daily", onMissed="run-all")]})
    site.type_in(COMMIT, folder="~/site")
    site.deploy()

    psql, before = "psql -h /tmp -U postgres -At", site.describe_nodes()
    run_as_postgres(lab.database, f"{psql} -c 'CREATE DATABASE other OWNER cronstable'")
    site.type_in("sed -i s,db/cronstable,db/other, ~/old/cronstable.d/cluster.yaml")
    refusal = site.type_in(GUIDE["Deploy"][0].replace("~/site", "~/old"), fails=True)
    option = re.search(r"-e cronstable_confirm=history:\w+,remove:charge,store", refusal[-1000:])[0]
    assert site.describe_nodes() == before
    run_as_postgres(lab.database, f"""[ -z "$({psql} other -c 'TABLE pg_stat_user_tables')" ]""")
    # The old store is dead. One node runs, and one is stopped.
    run_as_postgres(lab.database, f"{psql} -c 'DROP DATABASE cronstable WITH (FORCE)'")
    c.sh("systemctl stop cronstable")
    site.type_in("rm -rf ~/site; mv ~/old ~/site")
    site.deploy(option)

    site.type_in(*PAGE["Switch on TLS"])
    assert "web.pem" in site.deploy(fails=True).partition("Refuse a mistake")[2]
    write_certificate(site)
    site.deploy()

    write_certificate(site)
    recipe = re.search(r"```yaml\n(.*?)```", (REPO / "docs/recipes/morning-audit.md").read_text(), re.DOTALL)[1]
    site.write("audit.yaml", recipe)
    site.type_in(f"{COMMIT}; echo key >~/vault-password", folder="~/site")
    site.type_in(*PAGE["Upgrade the system"])
    c.shut_down()
    c.boot()
    preparation, pipeline = REFERENCE["Deploy from CI"]
    site.type_in(f"{preparation}git clone -q ~/site ~/ci; grep -q ANSIBLE_VAULT {FOLDER}/secrets/token")
    site.type_in(f"echo '# newer than the pin' >>cronstable/__init__.py; {COMMIT}")
    variables = "CRONSTABLE_REPOSITORY=~/checkout VAULT_PASSWORD_FILE=~/vault-password"
    assert "+ morning-audit" in site.type_in(f"{variables}\n{pipeline}", folder="~/ci")
    assert "2 of 2 nodes up" in c.sh("cronstable status")
    run_job(b, "morning-audit")

    certificate, key = issue_certificate()
    site.write("web.pem", certificate)
    (encrypt,) = REFERENCE["Replace or add an encrypted secret"]
    for name in ("web.key", "added"):
        site.type_in(f"printf %s '{key}' >~/new-secret\n{encrypt.replace('web.key', name)}")
    assert "PRIVATE KEY" not in site.type_in("git pull -q; git log -p", folder="~/ci")
    assert "no job would change" in site.type_in(f"{variables}\n{pipeline}", folder="~/ci")
    assert b.sh("cat /etc/cronstable.d/secrets/{web.key,added}") == key * 2

    for _ in range(2):  # The daemon's own check, once a minute, can explain only one success.
        for name, text in zip(("web.pem", "secrets/web.key"), issue_certificate(), strict=True):
            b.write(f"/etc/cronstable.d/{name}", text)
        b.sh("systemctl reload cronstable")
        wait_until(lambda: "nodes up" in b.sh("cronstable status || true"), 10, "the new certificate")

    site.type_in(REMOVE, on=c, folder="~")
    folders = "/etc /home /opt /root /tmp /usr/local /var"
    # Only whole words count, because a manual page of Python has "vi-change-meta".
    assert c.sh(f"find {folders} -name '*cronstable*'; grep -rlswF -e {c.token} -e change-me {folders} || true") == ""
