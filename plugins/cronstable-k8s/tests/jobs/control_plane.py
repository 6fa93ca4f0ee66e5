"""Starts a real apiserver and controller manager, with one node whose kubelet the test plays."""

import json
import runpy
import ssl
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import httpx

HERE = Path(__file__).parent
Cluster = runpy.run_path(str(HERE.parent / "servers" / "cluster.py"))["Cluster"]
Kubelet = runpy.run_path(str(HERE / "kubelet.py"))["Kubelet"]


class LogHandler(BaseHTTPRequestHandler):
    """The kubelet's ``/containerLogs/NAMESPACE/POD/CONTAINER``, to which the apiserver passes requests for logs."""

    def do_GET(self):
        url = urlsplit(self.path)
        with suppress(OSError):
            self.send_response_only(200)
            self.end_headers()
            for line in self.server.kubelet.read_log(*url.path.split("/")[3:], dict(parse_qsl(url.query))):
                if line is None:
                    threading.Event().wait(0.1)
                else:
                    self.wfile.write(line)


class Node:
    """The cluster that ``../node/run.py`` has started. Its kubelet is real."""

    def __init__(self, directory):
        self.directory, self._admin = directory, (directory / "kubeconfig").read_text()
        self.url = json.loads(self._admin)["clusters"][0]["cluster"]["server"]

    def kubeconfig(self, token):
        path = self.directory / f"{token[-40:]}.yaml"
        path.write_text(self._admin.replace("admin-token", token))
        return path


def connect(cluster):
    trust = ssl.create_default_context(cafile=cluster.directory / "ca.pem")
    headers = {"authorization": "Bearer admin-token"}
    return httpx.Client(base_url=cluster.url, verify=trust, headers=headers, trust_env=False, timeout=30)


class ControlPlane:
    def __init__(self, cluster, client):
        self.cluster, self._client = cluster, client
        self.kubelet = Kubelet(self.call, time.time)
        self.has_pods = isinstance(cluster, Node)

    def call(self, method, path, body=None):
        """Send a request as an administrator."""
        headers = {"content-type": "application/merge-patch+json"} if method == "PATCH" else {}
        answer = self._client.request(method, path, json=body, headers=headers)
        assert answer.is_success or (method, answer.status_code) == ("DELETE", 404), answer.text
        return answer.json()

    def create_account(self, namespace, manifests):
        """Create the service account ``cronstable`` with these Roles and bindings. Return its kubeconfig."""
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        self.call("POST", accounts, {"metadata": {"name": "cronstable"}})
        for item in manifests:
            if item["kind"] != "ServiceAccount":
                self.call("POST", f"/apis/{item['apiVersion']}/namespaces/{namespace}/{item['kind'].lower()}s", item)
        deadline = time.monotonic() + 90
        while len(self.call("GET", accounts)["items"]) < 2:
            assert time.monotonic() < deadline, "the controller manager has not created the account `default`"
            threading.Event().wait(0.1)
        return self.cluster.kubeconfig(self.call("POST", f"{accounts}/cronstable/token", {})["status"]["token"])


@contextmanager
def open_node(directory):
    """Yield the ``ControlPlane`` of a node with real pods."""
    node = Node(directory)
    with connect(node) as client:
        yield ControlPlane(node, client)


@contextmanager
def open_control_plane(directory, binary, ports):
    """Yield a ``ControlPlane``. It needs four ports."""
    with ExitStack() as stack:
        cluster = Cluster(directory, binary, ports[:3])
        stack.callback(cluster.stop)
        cluster.start_etcd()
        cluster.start_apiserver(disabled_admission="")
        cluster.wait_ready()
        cluster.start_controllers()
        plane = ControlPlane(cluster, stack.enter_context(connect(cluster)))

        logs = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", ports[3]), LogHandler))
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(directory / "tls.pem", directory / "tls.key")
        logs.socket, logs.kubelet = tls.wrap_socket(logs.socket, server_side=True), plane.kubelet
        threading.Thread(target=logs.serve_forever).start()
        stack.callback(logs.shutdown)
        status = {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}]}
        status["daemonEndpoints"] = {"kubeletEndpoint": {"Port": ports[3]}}
        plane.call("POST", "/api/v1/nodes", {"metadata": {"name": "node"}, "status": status})
        yield plane
