"""The shipped nginx example, with round robin over real daemons."""

import itertools
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx
import pytest

from cronstable_daemon.cli.remote.client import build_job_path, create_client
from cronstable_daemon.cli.remote.run import run_command
from cronstable_daemon.http_api.summary import SummaryJson
from tests.integration.daemon import wait_until
from tests.live.fleet import get
from tests.live.mesh import Certificates, Mesh
from tests.packaging.pages import read_blocks

pytestmark = pytest.mark.integration

EXAMPLE = Path(__file__).parents[2] / "example/nginx/cronstable.conf"
PUBLIC_URL = "https://cron.example.com"
TOKENS = {
    "ops": {"scopes": ["control"], "userHeader": "X-Forwarded-User"},
    "web": {"scopes": ["control"], "userHeader": "X-Forwarded-User", "jobs": ["web-*"]},
    "ci": {"scopes": ["view", "start"]},
    "hook": {"scopes": ["start"]},
}
JOBS = """\
  - {name: billing, command: 'true', schedule: '@manual'}
  - name: web-deploy
    command: |
      echo "begun $CRONSTABLE_RUN_ID"
      until rm STAMPS 2>/dev/null; do kill -0 $PPID || exit; sleep 0.1; done
      echo ended
    schedule: '@manual'
    captureStdout: true
  - name: import
    command: echo "$ORDER" >> STAMPS.ledger
    schedule: '@manual'
    params: {ORDER: {default: ''}}
"""
ODD_NAMES = ("a/b", "/a//b/", "a b+c", "100%", "a%2Fb", ".", "..", "../a", "a/./b.ics", "größe-日本", "a?b#c;d")
JOBS += "".join(f"  - {{name: '{name}', command: 'true', schedule: '@manual'}}\n" for name in ODD_NAMES)


class Site:
    """Three daemons behind nginx. Each person's password is ``pw``, and each label's token is ``token-of-LABEL``."""

    def __init__(self, directory, fleet, port):
        self.directory, self.fleet, self.port = directory, fleet, port
        (files := directory / "cronstable").mkdir()
        tls = Certificates(files).issue("proxy")
        for name in ("cert", "key"):
            tls[name].rename(files / f"{name}.pem")
        self.ca = str(tls["ca"])
        (files / "passwords").write_text("".join(f"{name}:{{PLAIN}}pw\n" for name in ("alice", "bob", "eve")))
        (files / "tokens.map").write_text('ops "token-of-ops";\nweb "token-of-web";\n')
        tokens = [{"label": label, "value": f"token-of-{label}", **keys} for label, keys in TOKENS.items()]
        web = f"web:\n  publicUrl: {PUBLIC_URL}\n  authTokens: {json.dumps(tokens)}\n"
        text = EXAMPLE.read_text().replace("listen 443", f"listen 127.0.0.1:{port}")
        for node in fleet.nodes:
            node.config.write_text(node.config.read_text().replace("web:\n", web, 1))
            text = text.replace(f"{node.name}:8080", f"127.0.0.1:{node.port}")
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        folders = "".join(f"{kind}_temp_path {directory}/{kind};" for kind in kinds)
        main = f"daemon off; master_process off; pid {directory}/pid; events {{}}"
        (directory / "nginx.conf").write_text(f"{main} http {{ access_log off; {folders}\n{text}}}")

    def ask(self, method, path, person=None, **keys):
        auth, context = person and (person, "pw"), ssl.create_default_context(cafile=self.ca)
        url = f"https://127.0.0.1:{self.port}{path}"
        return httpx.request(method, url, auth=auth, verify=context, trust_env=False, timeout=30, **keys)

    def make_client(self, label):
        return create_client(f"https://127.0.0.1:{self.port}/api", f"token-of-{label}")

    def type_in(self, line, *, person=None, label=None):
        """Start a command, as a person or as a pipeline."""
        url = f"https://{person}:pw@127.0.0.1:{self.port}" if person else f"https://127.0.0.1:{self.port}/api"
        environ = {**os.environ, "SSL_CERT_FILE": self.ca, "CRONSTABLE_TOKEN": f"token-of-{label}" if label else ""}
        command = [sys.executable, "-m", "cronstable", *line.split(), "--url", url]
        return running(command, env=environ, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@contextmanager
def running(command, **keys):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, **keys) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def nginx(tmp_path):
    """The command that runs nginx for a ``Site``."""
    if (program := shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")) is None:
        pytest.skip("nginx is not installed: apt-get install nginx-light")
    return [program, "-e", "stderr", "-c", tmp_path / "nginx.conf"]


@pytest.fixture(params=["store", pytest.param("peers", marks=pytest.mark.release)])
def site(request, nginx, make_fleet, tmp_path, free_ports, monkeypatch):
    if request.param == "store":
        fleet = make_fleet(jobs=f"{JOBS}state: {{path: {tmp_path}/state, topology: shared}}\n")
    else:
        fleet = make_fleet(backend_of=Mesh(tmp_path, free_ports(3)).cluster_of, jobs=JOBS)
    site = Site(tmp_path, fleet, *free_ports(1))
    monkeypatch.setenv("SSL_CERT_FILE", site.ca)
    for node in fleet.nodes:
        node.start()
    wait_until(lambda: all(node.is_ready() for node in fleet.nodes), 90, "the nodes")
    wait_until(lambda: all(map(knows_all_runs, fleet.nodes)), 60, "the updates of the other nodes")
    with running(nginx):
        wait_until(lambda: get(site.port, "/"), 30, "nginx")
        yield site


def knows_all_runs(node):
    summary = create_client(f"http://127.0.0.1:{node.port}", "token-of-ci").get(SummaryJson, "/summary")
    return not summary["runs"].get("note")


def test_people_and_pipelines_use_the_cluster_at_one_address(site):
    check_waiting(site)
    check_sign_in(site)
    check_the_manual(site)
    check_names(site)


def check_names(site):
    for client in (site.make_client("ci"), create_client(f"https://alice:pw@127.0.0.1:{site.port}")):
        for name in ODD_NAMES:
            assert client.get(dict, build_job_path(name))["name"] == name
            assert client.post(dict, build_job_path(name, "/start?onOverlap=warn"))["started"] == name


def check_waiting(site):
    with site.type_in("logs web-deploy -f", person="bob") as follower:
        assert "no run yet" in follower.stderr.readline()
        for _ in range(2):
            with site.type_in("run web-deploy --wait", label="ci") as waiter:
                run_id = waiter.stderr.readline().split()[3].rstrip(";")
                assert follower.stdout.readline() == f"begun {run_id}\n"
                site.fleet.stamps.touch()
                assert follower.stdout.readline() == "ended\n"
                assert (waiter.wait(60), waiter.stdout.read().split()[1]) == (0, "ok")
    for line, code, text in (("run billing", 0, "started billing"), ("run billing --wait", 1, "the scope `view`")):
        with site.type_in(line, label="hook") as hook:
            assert (text in "".join(hook.communicate(timeout=60)), hook.returncode) == (True, code)


def check_sign_in(site):
    forged = {"X-Forwarded-User": "alice", "X-Cronstable-Token": "token-of-ops"}
    refused = [site.ask("GET", "/jobs", person, headers=forged).status_code for person in (None, "eve")]
    assert refused == [401, 403]
    assert site.ask("GET", "/api/jobs", headers=forged).status_code in (401, 403)
    assert [job["name"] for job in site.ask("GET", "/jobs", "bob", headers=forged).json()] == ["web-deploy"]

    def pause(origin):
        headers = forged | {"Origin": origin}
        return site.ask("POST", "/jobs/web-deploy/pause", "bob", headers=headers, json={"reason": "a move"}).status_code

    assert [pause("https://other.example.com"), pause(PUBLIC_URL)] == [403, 200]
    wait_until(lambda: "bob via web" in site.ask("GET", "/actions", "alice").text, 30, "the record of the pause")
    assert "alice" not in site.ask("GET", "/actions", "alice").text


def check_the_manual(site):
    (block,) = read_blocks("docs/install/proxy.md")["Using it"]
    script = block.replace("cron.example.com", f"127.0.0.1:{site.port}").replace("PASSWORD", "pw")
    (site.directory / "ci-token").write_text("token-of-ci")
    site.fleet.stamps.touch()
    environ = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "SSL_CERT_FILE": site.ca}
    subprocess.run(["sh", "-ec", script], cwd=site.directory, env=environ, check=True, timeout=120)
    wait_until(lambda: "alice via ops" in site.ask("GET", "/actions", "alice").text, 30, "the record of the pause")


class Senders:
    """A pipeline and two webhooks. Each starts ``import`` again and again, with no idempotency key and no retry."""

    def __init__(self, site):
        self.site, self.hook_label, self.accepted = site, "hook", []
        self._orders, self._done = itertools.count(), threading.Event()

    @contextmanager
    def running(self):
        with ThreadPoolExecutor() as pool:
            self._loops = [pool.submit(self._repeat, send) for send in (self._type, self._post, self._post)]
            try:
                yield self
            finally:
                self._done.set()
        for loop in self._loops:
            loop.result()

    def wait_for_more(self):
        """Wait until each request so far is accepted, and enough further ones to reach every node."""
        wanted = set(map(str, range(len(self.accepted) + 12)))

        def has_all():
            for loop in self._loops:
                if loop.done():
                    loop.result()
            return wanted <= set(self.accepted)

        wait_until(has_all, 60, "more starts")

    def _repeat(self, send):
        while not self._done.wait(0.05):
            send(order := str(next(self._orders)))
            self.accepted.append(order)

    def _type(self, order):
        url, token = f"https://127.0.0.1:{self.site.port}/api", self.site.directory / "ci-token"
        token.write_text("token-of-ci")
        arguments = ["import", "-p", f"ORDER={order}", "--url", url, "--token-file", str(token)]
        assert run_command.main(arguments, standalone_mode=False) == 0

    def _post(self, order):
        headers = {"Authorization": f"Bearer token-of-{self.hook_label}"}
        answer = self.site.ask("POST", "/api/jobs/import/start", headers=headers, json={"params": {"ORDER": order}})
        assert answer.status_code == 200, answer.text


def ask_node(node, method, path, label):
    headers = {"Authorization": f"Bearer token-of-{label}"}
    return httpx.request(
        method, f"http://127.0.0.1:{node.port}{path}", headers=headers, trust_env=False, verify=False, timeout=30
    )


def test_each_start_runs_once_through_a_rolling_restart_and_a_rotation(site):
    with Senders(site).running() as senders:
        first, *others = site.fleet.nodes
        stop_during_a_long_run(site, first, senders)
        start_again(first, senders)
        for node in others:
            node.send(signal.SIGTERM)
            start_again(node, senders)
        rotate(site, senders)
    for node in site.fleet.nodes:
        node.send(signal.SIGTERM)
    assert [node.wait(60) for node in site.fleet.nodes] == [0, 0, 0]
    assert sorted(Path(f"{site.fleet.stamps}.ledger").read_text().split()) == sorted(senders.accepted)
    site.fleet.expect_no_traceback()


def stop_during_a_long_run(site, node, senders):
    assert ask_node(node, "POST", "/jobs/web-deploy/start", "ci").status_code == 200
    wait_until(lambda: "begun" in node.log.read_text(), 30, "the long run")
    node.send(signal.SIGTERM)
    wait_until(lambda: not node.is_ready(), 30, "the stop")
    senders.wait_for_more()
    site.fleet.stamps.touch()


def start_again(node, senders):
    assert node.wait(60) == 0
    node.start()
    wait_until(node.is_ready, 90, node.name)
    senders.wait_for_more()


def rotate(site, senders):
    """Follow the security page, and check that another token's stream goes on."""
    old, new = (
        json.dumps({"label": label, "value": f"token-of-{label}", **TOKENS["hook"]}) for label in ("hook", "next")
    )
    nodes = site.fleet.nodes

    def reload(before, after, label, status):
        for node in nodes:
            node.config.write_text(node.config.read_text().replace(before, after))
            node.send(signal.SIGHUP)
        wait_until(
            lambda: all(ask_node(n, "GET", "/whoami", label).status_code == status for n in nodes), 60, "the reload"
        )
        assert next(events).event == "reloaded"

    with closing(site.make_client("ci").stream("/events?kinds=reloaded")) as events:
        assert next(events).event == "hello"
        reload(old, f"{old}, {new}", "next", 200)
        senders.hook_label = "next"
        senders.wait_for_more()
        reload(f"{old}, {new}", new, "hook", 401)
        senders.wait_for_more()


@contextmanager
def stand_in(port, state, started):
    """Serve like a node that is ``up`` or ``stopping``, or that starts the run and then is ``unsure`` or ``dies``."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            status = {"up": 200, "unsure": 503}.get(state)
            if state == "stopping":
                status = 421 if self.headers["X-Cronstable-May-Decline"] == "true" else 409
            else:
                started.append(
                    (self.path, self.headers["X-Forwarded-User"], self.headers["X-Cronstable-Token"], len(body))
                )
            if status is not None:
                self.send_response_only(status)
                self.end_headers()

    with HTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield
        finally:
            server.shutdown()


def test_nginx_repeats_only_a_start_that_no_node_has_taken(nginx, make_fleet, tmp_path, free_ports):
    site = Site(tmp_path, make_fleet(jobs=JOBS), *free_ports(1))
    statuses = {
        "up stopping stopping": 200,
        "up stopping down": 200,
        "dies dies stopping": 502,
        "unsure unsure stopping": 503,
        "stopping stopping down": 409,
    }
    path, size = "/jobs/a%2Fb/start?force=true", 60_000  # nginx keeps a body of this size in a file.

    def check(states, status):
        with ExitStack() as servers:
            started = []
            for node, state in zip(site.fleet.nodes, states, strict=True):
                if state != "down":
                    servers.enter_context(stand_in(node.port, state, started))
            answers = [site.ask("POST", path, "bob", content=b"x" * size).status_code for _ in states]
        assert answers == [status] * 3, states
        assert started == ([] if status == 409 else [(path, "bob", "token-of-web", size)] * 3), states

    with running(nginx):
        wait_until(lambda: get(site.port, "/"), 30, "nginx")
        for text, status in statuses.items():
            for states in sorted(set(itertools.permutations(text.split()))):
                check(states, status)
