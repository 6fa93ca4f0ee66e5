"""Validates the manifests and configurations in the manual and in ``example/kubernetes``."""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from click.testing import CliRunner
from cronstable_k8s.importer.command import cronjob_command
from cronstable_k8s.settings import KubernetesSettings

from cronstable.config import format_findings, load
from cronstable.plugin.manager import load_plugins

REPO = Path(__file__).parents[2]
EXAMPLE = REPO / "example" / "kubernetes"
PAGE = (REPO / "docs/reference/backends.md").read_text(encoding="utf-8")
FILES = ("deployment", "statefulset")


def documents(name: str) -> list[Any]:
    return list(yaml.safe_load_all((EXAMPLE / f"{name}.yaml").read_text()))


def find_manifest(kind: str, name: str = "deployment") -> Any:
    (found,) = [manifest for manifest in documents(name) if manifest["kind"] == kind]
    return found


def loaded(path: Path, environ: Mapping[str, str]) -> Any:
    result = load(str(path), plugins=load_plugins(os.environ), environ=environ, hostname="host", now=0)
    assert format_findings(result.findings, "text") == ""
    assert result.config is not None
    return result.config


@pytest.mark.parametrize("name", [*FILES, "rbac-jobs"])
def test_every_manifest_is_valid(name: str) -> None:
    found = documents(name)
    assert found
    for document in found:
        kubernetes_validate.validate(document, "1.31", strict=True)
        assert "namespace" not in document["metadata"], "kubectl -n says where"


def test_the_role_allows_what_the_plugin_does_and_nothing_else() -> None:
    named, unnamed = find_manifest("Role")["rules"]
    everything = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"]}
    assert named == {**everything, "resourceNames": ["cronstable-leader"], "verbs": ["get", "update", "watch"]}
    assert unnamed == {**everything, "verbs": ["create"]}
    binding, account = find_manifest("RoleBinding"), find_manifest("ServiceAccount")["metadata"]["name"]
    assert binding["subjects"] == [{"kind": "ServiceAccount", "name": account}]
    assert binding["roleRef"]["name"] == find_manifest("Role")["metadata"]["name"]


@pytest.mark.parametrize("name", ["deployment", "statefulset"])
def test_three_replicas_run_unprivileged_on_a_read_only_root(name: str) -> None:
    workload = find_manifest("Deployment" if name == "deployment" else "StatefulSet", name)
    spec = workload["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    assert spec["replicas"] == 3
    assert spec["selector"]["matchLabels"] == spec["template"]["metadata"]["labels"]
    assert pod["serviceAccountName"] == find_manifest("ServiceAccount")["metadata"]["name"]
    assert pod["securityContext"]["runAsNonRoot"]
    assert pod["securityContext"]["runAsUser"] > 0
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    assert {mount["name"] for mount in container["volumeMounts"]} == set(volumes)
    assert volumes["config"]["configMap"]["name"] == find_manifest("ConfigMap")["metadata"]["name"]
    assert "emptyDir" in volumes["tmp"]
    probes = {kind: container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")}
    assert [probe["path"] for probe in probes.values()] == ["/healthz", "/healthz", "/readyz"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    assert {probe["port"] for probe in probes.values()} == set(ports)
    assert {variable["name"] for variable in container["env"]} == {"POD_NAME"}
    mount = next(mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "config")
    assert container["args"][1].startswith(f"{mount}/")
    assert int(container["args"][3]) < pod["terminationGracePeriodSeconds"], "--shutdown-grace, or SIGKILL comes first"
    assert Path(container["args"][1]).name in find_manifest("ConfigMap")["data"]


def test_both_files_have_the_same_pods_and_all_that_they_need() -> None:
    pod = find_manifest("Deployment")["spec"]["template"]
    assert pod == find_manifest("StatefulSet", "statefulset")["spec"]["template"]
    for kind in ("ServiceAccount", "Role", "RoleBinding", "ConfigMap"):
        assert find_manifest(kind) == find_manifest(kind, "statefulset")


def test_the_configuration_is_one_cluster_with_one_job_of_each_policy(tmp_path: Path) -> None:
    path = tmp_path / "cronstable.yaml"
    path.write_text(find_manifest("ConfigMap")["data"]["cronstable.yaml"])
    configs = [loaded(path, {"POD_NAME": f"cronstable-{i}"}) for i in range(3)]
    assert [config.cluster.node_name for config in configs] == ["cronstable-0", "cronstable-1", "cronstable-2"]
    assert {config.cluster.settings for config in configs} == {KubernetesSettings()}
    assert len({config.job_set_id for config in configs}) == 1
    assert len({job.options.cluster_policy for job in configs[0].jobs}) == 3
    assert configs[0].cluster.settings.name in find_manifest("Role")["rules"][0]["resourceNames"]


def test_the_role_in_the_manual_is_that_of_the_example() -> None:
    document = yaml.safe_load(PAGE.partition("## Permissions\n\n")[2].partition("\n\n")[0])
    kubernetes_validate.validate(document, "1.31", strict=True)
    assert document["rules"] == find_manifest("Role")["rules"]


def test_every_key_of_the_schema_has_a_description() -> None:
    schema = json.loads((REPO / "plugins/cronstable-k8s/src/cronstable_k8s/schema.json").read_text())
    assert [key for key, about in schema["properties"].items() if not about["description"]] == []


def test_the_plugin_tests_its_runner_with_the_role_of_the_example() -> None:
    tested = (REPO / "plugins/cronstable-k8s/tests/jobs/rbac-jobs.yaml").read_text()
    assert list(yaml.safe_load_all(tested)) == documents("rbac-jobs")


def test_an_imported_cronjob_has_no_finding_beside_a_state_store(tmp_path: Path) -> None:
    pod = {"containers": [{"name": "main", "image": "app:1"}], "restartPolicy": "Never"}
    spec = {"schedule": "@daily", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": {"spec": pod}}}}
    cronjob = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec}
    result = CliRunner().invoke(cronjob_command, ["-"], input=json.dumps(cronjob), catch_exceptions=False)
    (tmp_path / "jobs.yaml").write_text(f"{result.stdout}state: {{path: {tmp_path}}}")
    assert [job.name for job in loaded(tmp_path / "jobs.yaml", {}).jobs] == ["report"]
