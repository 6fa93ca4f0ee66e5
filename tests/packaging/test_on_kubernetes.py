"""Follows the chart's page on a node with real pods."""

import json
import os

import pytest

from tests.packaging.pages import REPO, read_blocks

pytestmark = pytest.mark.skipif(
    not os.environ.get("CRONSTABLE_KUBE_NODE"), reason="there is no node with real pods: make test-kubernetes"
)

PAGE = read_blocks("docs/install/kubernetes.md")
EXPORT = """jobs:
  - name: export
    schedule: "@manual"
    kubernetesJob: {image: "debian:1", command: "until [ -e /tmp/go ]; do sleep 1; done; echo exported"}
"""
STORE = "http://10.96.0.1:12379"
"""A second etcd on the node's address."""
BILLING = """image: {{repository: registry.example.com/cronstable, tag: "1"}}
replicas: 2
jobs:
  - {{name: charge, command: "echo $CRONSTABLE_SCHEDULED_AT >>/ledger", schedule: {{second: "*/5"}}, onMissed: run-all}}
config:
  cluster: {{backend: etcd, etcd: {{endpoints: ["{store}"]}}}}
  state: {{backend: etcd, etcd: {{endpoints: ["{store}"]}}}}
volumes: [{{name: ledger, hostPath: {{path: {ledger}}}}}]
volumeMounts: [{{name: ledger, mountPath: /ledger}}]
"""


def wait_for(shell, command, text):
    """Repeat a command until it prints a text."""
    attempt = f"found=$({command} 2>&1) || true; [[ $found == *'{text}'* ]] && break"
    assert text in shell.run(f"for _ in $(seq 60); do {attempt}; sleep 2; done", 'echo "$found"')


def add_volumes(shell, directory, count):
    """Stand in for a StorageClass. As on a new disk, only root can write to a volume at first."""
    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(count):
        path = directory / f"volume-{number}"
        path.mkdir(0o755)
        spec = {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"generateName": "disk-"}, "spec": spec}
        shell.run(f"echo '{json.dumps(volume)}' | kubectl create -f -")


@pytest.fixture
def shell(shell, tmp_path):
    (tmp_path / "packaging").symlink_to(REPO / "packaging")
    shell.run(f"export KUBECONFIG={os.environ['KUBECONFIG']}")
    return shell


def test_the_page_shows_runs_and_a_job_that_was_started_by_hand_outlives_an_upgrade(shell, tmp_path):
    add_volumes(shell, tmp_path, 3)
    shell.run(*PAGE["Install"])
    ready, look = PAGE["See a run"]
    shell.run(ready)
    assert "\nhello\n" in shell.run(look)
    assert len(shell.run(*PAGE["Token"])) == 40
    assert "Read-only" in shell.run("! kubectl -n batch exec cronstable-0 -- touch /file")

    shell.run(f"echo '{EXPORT}' > export.yaml", "kubectl -n batch create configmap export --from-file export.yaml")
    values = "--reuse-values --set 'existingConfigMaps={export},rbac.jobNamespaces={batch}'"
    shell.run(f"helm upgrade cronstable packaging/helm/cronstable -n batch {values}", ready)
    for pod in range(3):
        shell.run(f"kubectl -n batch exec cronstable-{pod} -- cronstable run export")
    shell.run("kubectl -n batch rollout restart statefulset/cronstable", ready)
    jobs = shell.run("kubectl -n batch get jobs -o name").split()
    shell.run(*(f"kubectl -n batch exec {job} -- touch /tmp/go" for job in jobs))
    logs = "kubectl -n batch logs --tail=-1 -l app.kubernetes.io/name=cronstable"
    wait_for(shell, f"{logs} | grep -c 'job export: success'", "3")

    shell.run(*PAGE["Changing jobs"], ready, "on_leader run report --wait")


def test_new_pods_notice_a_restore_once_the_advice_of_the_notes_is_followed(shell, tmp_path):
    kubectl = "kubectl -n billing"
    deploy = "helm upgrade --install cronstable packaging/helm/cronstable -n billing --create-namespace -f billing.yaml"
    ready = f"{kubectl} rollout status statefulset/cronstable --timeout 5m"
    cronstable = f"{kubectl} exec cronstable-0 -- cronstable"
    urls = f"--listen-client-urls {STORE} --advertise-client-urls {STORE} --listen-peer-urls http://127.0.0.1:12380"
    start_store = f"etcd --data-dir data {urls} 2>> etcd.log & ETCD=$!"
    ledger = tmp_path / "ledger"

    def wait_for_two_charges():
        wanted = len(ledger.read_text().split()) + 2
        wait_for(shell, f"head -n {wanted} ledger | wc -l", str(wanted))

    (tmp_path / "billing.yaml").write_text(BILLING.format(store=STORE, ledger=ledger))
    notes = shell.run("install -m 666 /dev/null ledger", start_store, deploy, ready)
    wait_for(shell, f"{cronstable} status", "could go unnoticed")

    add_volumes(shell, tmp_path, 2)
    orphan, *deletions = (line for line in notes.splitlines() if f"{kubectl} delete" in line)
    assert "Persistence is off" not in shell.run(orphan, f"{deploy} --set persistence.enabled=true")
    for deletion in deletions:
        shell.run(deletion)
        wait_for(shell, deletion.replace("delete", "get"), "1/1")
    shell.run(ready)
    wait_for_two_charges()
    assert "unnoticed" not in shell.run(f"{cronstable} status")
    files = sorted(tmp_path.glob("volume-*/.node-*"))
    # Each node keeps the lease's newest write in one file, and the names of its sections in another.
    owners = [(file.parent.name, file.stat().st_uid) for file in files]
    assert owners == [("volume-0", 10001)] * 2 + [("volume-1", 10001)] * 2

    shell.run("kill -STOP $ETCD", "cp -a data snapshot", "kill -CONT $ETCD")
    wait_for_two_charges()
    scale = f"{kubectl} scale statefulset/cronstable --replicas"
    shell.run(f"{scale} 0")
    wait_for(shell, f"{kubectl} get pods", "No resources found")
    shell.run("kill -9 $ETCD", "! wait $ETCD", "rm -r data", "mv snapshot data", start_store, f"{scale} 2", ready)
    wait_for(shell, f"{kubectl} logs --tail=-1 -l app.kubernetes.io/name=cronstable", "The store has forgotten")
    wait_for(shell, f"{cronstable} audit --to-repair", "may have run")
    wait_for_two_charges()
    assert shell.run("sort ledger | uniq -d") == ""
    assert sorted(tmp_path.glob("volume-*/.node-*")) == files
    shell.run("helm uninstall cronstable -n billing")
