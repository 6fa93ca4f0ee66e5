"""The shipped nginx example, with round robin over real daemons."""

import json
import os
import shutil
import ssl
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest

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
"""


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


@pytest.fixture(params=["store", pytest.param("peers", marks=pytest.mark.release)])
def site(request, make_fleet, tmp_path, free_ports):
    if (nginx := shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")) is None:
        pytest.skip("nginx is not installed: apt-get install nginx-light")
    if request.param == "store":
        fleet = make_fleet(jobs=f"{JOBS}state: {{path: {tmp_path}/state, topology: shared}}\n")
    else:
        fleet = make_fleet(backend_of=Mesh(tmp_path, free_ports(3)).cluster_of, jobs=JOBS)
    site = Site(tmp_path, fleet, *free_ports(1))
    for node in fleet.nodes:
        node.start()
    wait_until(lambda: all(node.is_ready() for node in fleet.nodes), 90, "the nodes")
    with running([nginx, "-e", "stderr", "-c", tmp_path / "nginx.conf"]):
        wait_until(lambda: get(site.port, "/"), 30, "nginx")
        yield site


def test_people_and_pipelines_use_the_cluster_at_one_address(site):
    check_waiting(site)
    check_sign_in(site)
    check_the_manual(site)


def check_waiting(site):
    with site.type_in("logs web-deploy -f", person="bob") as follower:
        assert "no run yet" in follower.stderr.readline()
        for _ in range(2):
            with site.type_in("run web-deploy --wait", label="ci") as waiter:
                run_id = waiter.stderr.readline().split()[3].rstrip(";")
                assert follower.stdout.readline() == f"begun {run_id}\n"
                site.fleet.stamps.touch()
                assert follower.stdout.readline() == "ended\n"
                assert (waiter.wait(60), waiter.stdout.read().split()[1]) == (0, "success")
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
