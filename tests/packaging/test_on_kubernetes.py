"""Follows the chart's page on a node with real pods."""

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


def wait_for(shell, command, text):
    """Repeat a command until it prints a text."""
    attempt = f"found=$({command} 2>&1) || true; [[ $found == *'{text}'* ]] && break"
    assert text in shell.run(f"for _ in $(seq 60); do {attempt}; sleep 2; done", 'echo "$found"')


@pytest.fixture
def shell(shell, tmp_path):
    (tmp_path / "packaging").symlink_to(REPO / "packaging")
    shell.run(f"export KUBECONFIG={os.environ['KUBECONFIG']}", *PAGE["Install"])
    return shell


def test_the_page_shows_runs_and_a_job_that_was_started_by_hand_outlives_an_upgrade(shell):
    ready, look = PAGE["See a run"]
    shell.run(ready)
    assert "\nhello\n" in shell.run(look)
    assert len(shell.run(*PAGE["Token"])) == 40
    assert "Read-only" in shell.run("! kubectl -n batch exec cronstable-0 -- touch file")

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
