"""Runs a command on a private one-node cluster with real pods. Needs root, x86-64 and cgroup v1.

Usage: ``python run.py PROGRAMS COMMAND...``, where ``make test-kubernetes`` has filled the folder ``PROGRAMS``.
The command gets ``KUBECONFIG``, and the node's folder in ``CRONSTABLE_KUBE_NODE``. The node has its own mounts and
process IDs, and a network without a route out. It has no DNS and no kube-proxy.
"""

import json
import os
import runpy
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import trustme

IMAGES = runpy.run_path(str(Path(__file__).with_name("images.py")))
ADDRESS = "10.96.0.1"
"""The address of the node. The Service ``kubernetes`` has it too, so pods reach the apiserver without a kube-proxy."""
CONTAINERD = """version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "{runtime}/usr/lib/cni", conf_dir = "{directory}/cni"}}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
base_runtime_spec = "{directory}/spec.json"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupsPerQOS": False,
    "clusterDNS": ["127.0.0.1"],
    "enforceNodeAllocatable": [],
    "evictionHard": {"memory.available": "1Mi"},
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "makeIPTablesUtilChains": False,
    "maxOpenFiles": 4096,
    "oomScoreAdj": 0,
    "protectKernelDefaults": True,
    "volumePluginDir": "/run/flex",
}
NETWORK = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "type": "bridge",
    "isDefaultGateway": True,
    "ipam": {"type": "host-local", "subnet": "10.97.0.0/24"},
}
KUBECONFIG = {
    "current-context": "node",
    "contexts": [{"name": "node", "context": {"cluster": "node", "user": "admin", "namespace": "default"}}],
    "clusters": [{"name": "node", "cluster": {"server": f"https://{ADDRESS}", "certificate-authority": "ca.pem"}}],
    "users": [{"name": "admin", "user": {"token": "admin-token"}}],
}


def write_files(directory, runtime):
    authority = trustme.CA()
    certificate = authority.issue_cert(ADDRESS)
    spec = json.loads(subprocess.check_output([runtime / "usr/bin/ctr", "oci", "spec"]))
    del spec["process"]["rlimits"], spec["linux"]["cgroupsPath"]
    spec["mounts"] += IMAGES["list_mounts"]()
    files = {
        "ca.pem": authority.cert_pem.bytes().decode(),
        "tls.pem": certificate.cert_chain_pems[0].bytes().decode(),
        "tls.key": certificate.private_key_pem.bytes().decode(),
        "tokens.csv": "admin-token,admin,0,system:masters\n",
        "kubeconfig": json.dumps(KUBECONFIG),
        "kubelet.json": json.dumps(KUBELET),
        "containerd.toml": CONTAINERD.format(runtime=runtime, directory=directory),
        "spec.json": json.dumps(spec),
        "cni/pods.conf": json.dumps(NETWORK),
    }
    (directory / "cni").mkdir()
    for name, text in files.items():
        (directory / name).touch(0o600)
        (directory / name).write_text(text)
    IMAGES["write_images"](directory, runtime / "bin/busybox")


@contextmanager
def enter_cgroup(group):
    """Move this process into a new cgroup below its own. Afterwards, remove that with those of the containers."""
    group.mkdir()
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (group / name).exists():
            (group / name).write_text((group.parent / name).read_text())
    if (group / "cpu.shares").exists():
        # By default, the whole cluster would get the share of one process.
        (group / "cpu.shares").write_text("4096")
    (group / "cgroup.procs").write_text(str(os.getpid()))
    try:
        yield
    finally:
        (group.parent / "cgroup.procs").write_text(str(os.getpid()))
        for path, _, _ in os.walk(group, topdown=False):
            with suppress(OSError):
                Path(path).rmdir()


def main(programs, command):
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    cgroups = {kind: path for _, kind, path in rows if kind}
    if os.geteuid() or "memory" not in cgroups:
        return "real pods need root and cgroup v1"
    with ExitStack() as stack:
        directory, runtime = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="node-"))),
            programs / "runtime",
        )
        write_files(directory, runtime)
        for kind, path in cgroups.items():
            stack.enter_context(
                enter_cgroup(Path(f"/sys/fs/cgroup/{kind.removeprefix('name=')}{path}", directory.name))
            )
        env = {
            "PATH": f"{programs}/bin:{runtime}/usr/bin:{runtime}/usr/sbin:/usr/bin:/usr/sbin",
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "KUBECONFIG": str(directory / "kubeconfig"),
            "CRONSTABLE_KUBE_NODE": str(directory),
            "ADDRESS": ADDRESS,
            "CALLER": str(Path.cwd()),
            "CGROUPS": " ".join(cgroups),
        }
        unshare = ["unshare", "--net", "--pid", "--uts", "--ipc", "--cgroup", "--mount-proc", "--kill-child"]
        return subprocess.call([*unshare, Path(__file__).resolve().with_name("boot"), *command], cwd=directory, env=env)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve(), sys.argv[2:]))
