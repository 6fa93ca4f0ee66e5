"""Renders the Helm chart, installs it on a real apiserver, and runs local daemons in place of its pods."""

import base64
import json
import os
import runpy
import shutil
import subprocess
import sys

import kubernetes_validate
import pytest
import yaml

from cronstable import __version__
from cronstable.config import format_findings, load
from cronstable.plugin import hints
from cronstable.plugin.manager import load_plugins
from tests.packaging.pages import REPO, read_blocks

CHART = REPO / "packaging" / "helm" / "cronstable"
APISERVER = os.environ.get("CRONSTABLE_KUBE_APISERVER")

needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="helm is not installed: make test-kubernetes")

JOB = {"name": "on", "command": "echo '{{ x }}' \"$HOME\"\necho é: #\n", "schedule": "* * * * *", "saveLimit": 10**7}
VOLUME = {
    "volumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}],
    "volumeMounts": [{"name": "shared", "mountPath": "/mnt"}],
}
BACKENDS = {
    "kubernetes": {"antiAffinity": "required", "image": {"tag": 20261225}, "env": [{"name": "A", "value": "b"}]},
    "etcd": {"config": {"cluster": {"backend": "etcd", "etcd": {"ttl": 9}}}, "auth": {"enabled": False}},
    "filesystem": {"config": {"cluster": {"backend": "filesystem", "filesystem": {"path": "/mnt"}}}, **VOLUME},
    "gossip": {"config": {"cluster": {"backend": "gossip"}}, "gossip": {"tlsSecret": "tls"}, "replicas": 5},
    **{
        name: {"config": {"cluster": {"backend": name, name: {"url": url}}}}
        for name, url in {"postgres": "postgresql://db/app", "redis": "redis://db", "consul": "http://db:8500"}.items()
    },
}
SERVICE_MONITORS = """\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {plural: servicemonitors, kind: ServiceMonitor}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


def run_helm(values, *arguments):
    command = ["helm", *arguments, CHART, "-f", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render(values):
    done = run_helm(values, "template", "jobs", "-n", "batch")
    assert done.returncode == 0, done.stderr
    return [document for document in yaml.safe_load_all(done.stdout) if document]


def find(objects, kind, name=None):
    (found,) = [item for item in objects if item["kind"] == kind and name in (None, item["metadata"]["name"])]
    return found


def mount_volumes(objects, root):
    """Write the pod's ConfigMaps and token below ``root``, as a kubelet would. Return the daemon's ``-c`` path."""
    pod = find(objects, "StatefulSet")["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    mounts = {mount["name"]: root / mount["mountPath"][1:] for mount in container["volumeMounts"]}
    claims = find(objects, "StatefulSet")["spec"].get("volumeClaimTemplates", [])
    assert set(mounts) == {volume["name"] for volume in pod["volumes"]} | {each["metadata"]["name"] for each in claims}
    for volume in pod["volumes"]:
        folder = mounts[volume["name"]]
        folder.mkdir(parents=True, exist_ok=True)
        for source in volume.get("projected", {}).get("sources", []):
            for name, text in find(objects, "ConfigMap", source["configMap"]["name"])["data"].items():
                text = text.replace("/run/secrets", f"{root}/run/secrets")
                (folder / name).write_text(text.replace("0.0.0.0:8080", "127.0.0.1:${PORT}"))
        if volume["name"] == "token":
            for name, data in find(objects, "Secret", volume["secret"]["secretName"])["data"].items():
                (folder / name).write_bytes(base64.b64decode(data))
    return root / container["args"][1][1:]


def test_the_chart_names_the_current_version():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)


def test_the_chart_is_tested_with_every_backend():
    assert set(BACKENDS) == {name for kind, name in hints.PROVIDERS if kind == hints.ELECTION_BACKEND}


@needs_helm
def test_persistence_puts_the_nodes_file_on_a_volume_of_each_pod():
    assert "volumeClaimTemplates" not in find(render({"persistence": None}), "StatefulSet")["spec"]
    nodes = find(render({"persistence": {"enabled": True, "storageClass": "fast"}}), "StatefulSet")
    kubernetes_validate.validate(nodes, "1.31", strict=True)
    (claim,), (container,) = nodes["spec"]["volumeClaimTemplates"], nodes["spec"]["template"]["spec"]["containers"]
    (directory,) = (each["value"] for each in container["env"] if each["name"] == "STATE_DIRECTORY")
    assert {"name": claim["metadata"]["name"], "mountPath": directory} in container["volumeMounts"]
    assert claim["spec"]["storageClassName"] == "fast"


@needs_helm
@pytest.mark.parametrize("backend", BACKENDS)
def test_each_backend_gives_valid_manifests_and_a_valid_configuration(backend, tmp_path):
    values = {**BACKENDS[backend], "jobs": [JOB]}
    linted = run_helm(values, "lint", "--strict")
    assert linted.returncode == 0, linted.stdout
    objects = render(values)
    for item in objects:
        kubernetes_validate.validate(item, "1.31", strict=True)
    assert any(item["kind"] == "Role" for item in objects) == (backend == "kubernetes")
    (container,) = find(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"]
    assert {"name": "CRONSTABLE_KEEP_GOING", "value": "1"} in container["env"]
    assert container["image"] == f"cronstable:{values.get('image', {}).get('tag', __version__)}"

    environ = {"POD_NAME": "jobs-cronstable-1", "PORT": "8080"}
    result = load(
        str(mount_volumes(objects, tmp_path)), plugins=load_plugins({}), environ=environ, hostname="host", now=0
    )
    # All pods share one peer list, so each finds itself in it.
    notes = [finding for finding in result.findings if "is this node itself" in finding.message]
    assert len(notes) == (backend == "gossip")
    assert format_findings([finding for finding in result.findings if finding not in notes], "text") == ""
    cluster = result.config.cluster
    assert (cluster.backend.name, cluster.elect_leader) == (backend, True)
    assert [(job.name, job.command) for job in result.config.jobs] == [(JOB["name"], JOB["command"])]
    if backend == "gossip":
        hosts = [f"jobs-cronstable-{i}.jobs-cronstable-peers.batch.svc" for i in range(5)]
        (text,) = find(objects, "ConfigMap")["data"].values()
        assert yaml.safe_load(text)["cluster"]["peers"] == [{"host": f"{host}:8443"} for host in hosts]
        assert cluster.node_name == hosts[1]


@needs_helm
def test_roles_follow_the_lease_and_the_extra_rules():
    rules = [{"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["create"]}]
    lease = {"leaseName": "mine", "leaseNamespace": "locks"}
    objects = render({"config": {"cluster": {"kubernetes": lease}}, "rbac": {"extraRules": rules}})
    roles = {item["metadata"]["namespace"]: item["rules"] for item in objects if item["kind"] == "Role"}
    assert (roles["locks"][0]["resourceNames"], roles["batch"]) == (["mine"], rules)


@needs_helm
@pytest.mark.parametrize("in_config", [False, True])
def test_each_namespace_with_kubernetes_jobs_gets_the_shipped_role(in_config):
    sections = [{"image": "a"}, {"namespace": "a"}, {"manifest": {"metadata": {"namespace": "b"}}}]
    sections += [{"namespace": "${X}"}, {"namespace": "remote", "kubeconfig": "/k"}]
    sections += [{"podTemplate": {"metadata": metadata}} for metadata in ({"namespace": "d"}, None)]
    sections += [{"namespace": 7, "podTemplate": {"metadata": {"namespace": "overridden"}}}]
    jobs = {"jobs": [JOB, *({"name": "k", "kubernetesJob": section} for section in sections)]}
    objects = render({**({"config": jobs} if in_config else jobs), "rbac": {"jobNamespaces": ["a", "c"]}})
    role, _ = yaml.safe_load_all((REPO / "example/kubernetes/rbac-jobs.yaml").read_text())
    found = [item["metadata"]["namespace"] for item in objects if item.get("rules") == role["rules"]]
    assert sorted(found) == ["7", "a", "b", "batch", "c", "d"]


@needs_helm
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replicaCount": 3}, "replicaCount"),
        ({"antiAffinity": "hard"}, "preferred"),
        ({"image": {"tag": 2.10}}, "tag"),  # YAML reads it as 2.1, which is another release.
        ({"config": {"cluster": None}}, "every replica runs every job"),
        ({"config": {"cluster": {"backend": "gossip"}}}, "gossip.tlsSecret"),
        ({**BACKENDS["gossip"], "replicas": 2}, "3 or 5"),
        ({"config": {"cluster": {"backend": "filesystem"}}}, "ReadWriteMany"),
    ],
)
def test_unusable_values_are_refused(values, message):
    done = run_helm(values, "template")
    assert done.returncode == 1
    assert message in done.stderr


@pytest.fixture
def cluster(tmp_path_factory, free_ports):
    if not APISERVER:
        pytest.skip("kube-apiserver is not installed: make test-kubernetes")
    create = runpy.run_path(str(REPO / "plugins/cronstable-k8s/tests/servers/cluster.py"))["Cluster"]
    cluster = create(tmp_path_factory.mktemp("apiserver"), APISERVER, free_ports(3))
    try:
        cluster.start_etcd()
        cluster.start_apiserver()
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def token(cluster, shell, tmp_path):
    """Install the chart as its page says, and return the API token."""
    page = read_blocks("docs/install/kubernetes.md")
    (tmp_path / "packaging").symlink_to(REPO / "packaging")
    shell.run(f"export KUBECONFIG={cluster.kubeconfig()}", "chmod 600 $KUBECONFIG", *page["Install"])
    token = shell.run(*page["Token"])
    shell.run(*page["Changing jobs"])
    return token


def upgrade(shell, values):
    """Add values to the release, and return its objects."""
    shell.run(f"echo '{json.dumps(values)}' | helm upgrade cronstable '{CHART}' -n batch --reuse-values -f -")
    return json.loads(shell.run("kubectl -n batch get statefulsets,configmaps,secrets -o json"))["items"]


def test_a_restricted_namespace_admits_the_pods_of_each_backend(token, shell):
    shell.run("kubectl label namespace batch pod-security.kubernetes.io/enforce=restricted")
    for values in BACKENDS.values():
        template = find(upgrade(shell, values), "StatefulSet")["spec"]["template"]
        # The StatefulSet's controller would add this volume.
        template["spec"]["volumes"].append({"name": "node", "persistentVolumeClaim": {"claimName": "node"}})
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe"}, "spec": template["spec"]}
        assert "created" in shell.run(f"echo '{json.dumps(pod)}' | kubectl -n batch create --dry-run=server -f -")


@pytest.mark.parametrize("name", ["deployment", "statefulset"])
def test_each_example_can_be_applied_alone(name, cluster, shell):
    path = REPO / f"example/kubernetes/{name}.yaml"
    shell.run(f"export KUBECONFIG={cluster.kubeconfig()}", f"kubectl apply -f '{path}'")
    pod = json.loads(shell.run(f"kubectl get {name} cronstable -o json"))["spec"]["template"]["spec"]
    account = pod["serviceAccountName"]
    shell.run(f"kubectl get serviceaccount/{account} configmap/{pod['volumes'][0]['configMap']['name']}")
    user = f"system:serviceaccount:default:{account}"
    ask = f"kubectl auth can-i update leases/cronstable-leader --as {user}"
    # The authorizer learns of new roles a moment after they are stored.
    assert "yes" in shell.run(f"for _ in $(seq 100); do {ask} && break; sleep 0.2; done")


def test_replicas_elect_reload_and_fail_over_with_what_the_chart_installed(token, cluster, shell, tmp_path, free_ports):
    shell.run(f"echo '{SERVICE_MONITORS}' | kubectl create -f -", "kubectl wait --for condition=established crd --all")
    account = cluster.kubeconfig("account")
    credential = shell.run("kubectl -n batch create token cronstable").strip()
    account.write_text(account.read_text().replace("token: account", f"token: {credential}"))
    lease = {"kubeconfig": str(account), "leaseDurationSeconds": 6, "renewDeadlineSeconds": 4, "retryPeriodSeconds": 1}
    before = upgrade(shell, {"config": {"cluster": {"kubernetes": lease}}, "serviceMonitor": {"enabled": True}})
    config = mount_volumes(before, tmp_path)
    shell.run(f"PATH='{os.path.dirname(sys.executable)}':$PATH")
    for i, port in enumerate(free_ports(2)):
        # The daemon's messages would otherwise land in the JSON that kubectl prints.
        shell.run(f"POD_NAME=pod-{i} PORT={port} cronstable -c {config} 2>pod-{i}.log & POD{i}=$!")
        shell.run(f"export CRONSTABLE_URL=http://127.0.0.1:{port}", "cronstable health --wait 60")

    assert "--token-file" in shell.run("! cronstable list")
    shell.run(f"CRONSTABLE_TOKEN={token} cronstable run report --wait")
    monitor = json.loads(shell.run("kubectl -n batch get servicemonitor cronstable -o json"))
    viewer = (
        f"--token-file run/secrets/cronstable/{monitor['spec']['endpoints'][0]['authorization']['credentials']['key']}"
    )
    assert "control" in shell.run(f"cronstable list {viewer}", f"! cronstable run report {viewer}")

    after = upgrade(shell, {"jobs": [{"name": "tick", "command": "echo tick $POD_NAME", "schedule": "* * * * * * *"}]})
    assert find(after, "StatefulSet")["spec"] == find(before, "StatefulSet")["spec"], "the pods would restart"
    mount_volumes(after, tmp_path)
    shell.run("kill -HUP $POD0 $POD1")
    shell.wait_for("tick pod-0")
    assert "tick pod-1" not in shell.output
    shell.run("kill -9 $POD0")
    shell.wait_for("tick pod-1")
