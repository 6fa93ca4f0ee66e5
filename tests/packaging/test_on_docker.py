"""Builds the image on a private Docker engine, and follows its pages and the Compose examples word for word."""

import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import textwrap
import tomllib
from pathlib import Path

import pytest
import yaml

from tests.packaging.pages import REPO, Shell, read_blocks

STAND_INS = os.environ.get("CRONSTABLE_STAND_INS")
pytestmark = [pytest.mark.integration, pytest.mark.skipif(not STAND_INS, reason="it builds images: make test-image")]
ENGINES = runpy.run_path(str(REPO / "plugins/cronstable-docker/tests/engines.py"))
APPLICATION = "example/application"
APPLICATION_GUIDE = "docs/install/with-your-application.md"
PATH = "ENV PATH=/usr/local/bin:/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# Like the real image, this stores the password only at its first start.
POSTGRES = """#!/bin/sh -e
if [ ! -e /data/db ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb -D /data/db -E UTF8 -U "$POSTGRES_USER" --pwfile /tmp/password
  echo 'host all all all scram-sha-256' >>/data/db/pg_hba.conf
  echo "CREATE DATABASE $POSTGRES_USER" | postgres --single -D /data/db postgres
fi
exec postgres -D /data/db -h '*'
"""
IMAGES = {
    "python:3.15-slim": f"""FROM python\n{PATH}
        COPY wheels /wheels
        COPY apt /srv/apt
        RUN echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list
        ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels""",
    "mambaorg/micromamba:2": """FROM python:3.15-slim
        COPY conda /conda
        RUN ln -s /conda/micromamba /usr/local/bin/ && mkdir /etc/conda \\
         && echo 'mirrored_channels: {conda-forge: ["file:///conda/conda-forge"]}' >/etc/conda/.condarc
        USER nobody""",
    "python:3.11-slim": f"""FROM older\n{PATH}
        COPY older-wheels /wheels
        ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels PIP_BREAK_SYSTEM_PACKAGES=1""",
    "quay.io/coreos/etcd:v3.5.21": f"FROM servers\n{PATH}",
    "postgres:17": f"""FROM servers\n{PATH}
        COPY postgres /start
        RUN chmod +x /start && install -d -o postgres /data
        USER postgres
        VOLUME /data
        CMD ["/start"]""",
    "registry.example.com/shop": """FROM python:3.15-slim
        RUN echo 'import sys; print("did", sys.argv[1])' >manage.py
        CMD touch /data/orders && exec sleep infinity
        STOPSIGNAL SIGKILL""",
    "restic/restic:0.18.0": """FROM python:3.15-slim
        ENTRYPOINT ["sh", "-c", "echo $0 of $(ls $1)"]""",
}
# It has no Python, shell, CAs or time zones. Its variables name modules and libraries that would break the daemon.
BARE_IMAGE = """FROM python:3.11-slim AS parts
RUN mkdir -p /bare/foreign && cd /bare/foreign \\
 && for name in click.py sitecustomize.py libssl.so.3 libcrypto.so.3 libz.so.1; do echo 'exit(9)' >$name; done \\
 && cp -L --parents /usr/bin/env /lib*/ld-* /lib/*/lib[cm].so.6 /lib/*/libdl.so.* /lib/*/libpthread.so.* \\
      /lib/*/libresolv.so.* /lib/*/librt.so.* /lib/*/libutil.so.* /bare
FROM scratch
COPY --from=parts /bare /
COPY --from=cronstable-portable /opt/cronstable /opt/cronstable
COPY jobs.yaml /etc/cronstable.d/
ENV PATH=/usr/bin PYTHONHOME=/foreign PYTHONPATH=/foreign LD_LIBRARY_PATH=/foreign SSL_CERT_FILE=/foreign/ca.pem
CMD ["/opt/cronstable/bin/cronstable", "-c", "/etc/cronstable.d"]
"""


def list_requirements():
    """Return what the image's build needs from a package index."""
    projects = [tomllib.loads(path.read_text()) for path in (REPO / "pyproject.toml", *REPO.glob("plugins/*/*.toml"))]
    lists = [project["project"]["dependencies"] + project["build-system"]["requires"] for project in projects]
    lists += [project["project"].get("optional-dependencies", {}).get("s3", []) for project in projects]
    return sorted({line for lines in lists for line in lines if not line.startswith("cronstable")})


def download_wheels(folder, python, requirements):
    download = [sys.executable, "-m", "pip", "download", "--quiet", f"--python-version={python}", "--only-binary=:all:"]
    subprocess.run([*download, "--dest", Path(STAND_INS, folder), *requirements], check=True)


@pytest.fixture(scope="module")
def docker():
    download_wheels("wheels", "3.15", list_requirements())
    # pip reads the markers of psycopg for its own Python, and would leave out typing-extensions.
    download_wheels("older-wheels", "3.11", ["-r", REPO / APPLICATION / "requirements.txt", "typing-extensions"])
    with ENGINES["run_engine"]("Docker") as docker:
        docker.require_compose()
        context = docker.folder / "context"
        for name in ("wheels", "older-wheels", "apt", "conda"):
            shutil.copytree(Path(STAND_INS, name), context / name)
        (context / "postgres").write_text(POSTGRES)
        with open_shell(docker, context) as shell:
            shell.run(*(f"docker import {STAND_INS}/{name}.tar {name}" for name in ("python", "servers", "older")))
            for name, steps in IMAGES.items():
                (context / "Dockerfile").write_text(steps)
                shell.run(f"docker build -t {name} .")
        yield docker


def open_shell(docker, folder):
    """Return a shell in the engine's namespaces. There, Docker's usual socket and the published ports are its own."""
    environ = {name: value for name, value in docker.environ.items() if name != "DOCKER_HOST"}
    return Shell(folder, environ, ["nsenter", f"--target={docker.service.pid}", "--net", "--mount", f"--wd={folder}"])


@pytest.fixture
def shell(docker, tmp_path):
    """A shell in a copy of the checkout."""
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=REPO)
    for name in names.decode().split("\0")[:-1]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(REPO / name, tmp_path / name)
    tmp_path.chmod(0o755)
    with open_shell(docker, tmp_path) as shell:
        yield shell
    for name in docker.list_containers():
        docker.api.delete(f"/containers/{name}?force=1&v=1")


def test_the_two_pages_work_one_after_the_other(docker, shell, tmp_path):
    guide = read_blocks("docs/install/one-machine.md")
    shell.run(*guide["Build"], *guide["Configure"], *guide["Run"])
    assert "hello: ok" in shell.run("docker exec cronstable cronstable run hello --wait")
    inside = "docker exec cronstable cronstable"
    shell.run(f"{inside} pause hello --for 1h", "docker restart cronstable", f"{inside} health --wait 30")
    assert "1 paused" in shell.run(f"{inside} status || true")
    assert "/var/lib/cronstable/state/default" in shell.run(f"{inside} state info")

    page = (REPO / "docs/jobs/docker.md").read_text()
    (tmp_path / "shop/cronstable.d").mkdir(parents=True)
    (tmp_path / "shop/cronstable.d/jobs.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
    (tmp_path / "shop/compose.yaml").write_text(
        textwrap.dedent(re.search(r"^    services:\n(    .*\n)+", page, re.M)[0])
    )
    shell.run("cd shop", *read_blocks("docs/jobs/docker.md")["Beside an application"])
    # One check has made the daemon healthy, and none had to fail first.
    health = docker.inspect("shop-cronstable-1")["State"]["Health"]
    assert {check["ExitCode"] for check in health["Log"]} == {0}

    cronstable = "docker compose exec cronstable cronstable"
    assert "did clearsessions" in shell.run(f"{cronstable} logs prune")
    assert "backup of orders" in shell.run(f"{cronstable} run backup --wait", f"{cronstable} logs backup")
    shell.run("docker compose up --wait --force-recreate cronstable", "docker compose ps", "docker compose logs")
    assert " ok " in shell.run(f"{cronstable} runs backup")
    shell.run("docker compose stop")
    assert docker.inspect("shop-cronstable-1")["State"]["ExitCode"] == 0


def test_the_hint_for_a_missing_plugin_builds_an_image_that_has_it(shell, tmp_path):
    job = {"name": "a", "schedule": "@daily", "docker": {"image": "tool"}}
    (tmp_path / "jobs.yaml").write_text(json.dumps({"jobs": [job], "logs": {"path": "/tmp/logs"}}))
    validate = 'docker run --rm -v "$PWD/jobs.yaml:/jobs.yaml" cronstable --validate-config -c /jobs.yaml'
    shell.run("docker build -t cronstable --build-arg PLUGINS=gossip .")
    (command,) = re.findall(r"docker build .*", shell.run(f"! {validate}"))
    assert "PLUGINS=gossip " in command
    shell.run(command, validate)
    shell.run("docker run --rm --entrypoint sh cronstable -c '! command -v ssh'")


def test_the_image_with_the_ssh_plugin_has_a_client_that_its_user_can_run(shell, tmp_path):
    job = {"name": "a", "schedule": "@manual", "ssh": {"hosts": ["127.0.0.1"], "command": "true"}}
    (tmp_path / "jobs.yaml").write_text(json.dumps({"jobs": [job], "web": {"listen": ["http://127.0.0.1:8080"]}}))
    shell.run(
        "docker build -t cronstable --build-arg PLUGINS=ssh .",
        'docker run -d --name cron --network none -v "$PWD/jobs.yaml:/etc/cronstable.d/jobs.yaml" cronstable',
        "docker exec cron cronstable health --wait 60",
    )
    assert "127.0.0.1: Connection refused" in shell.run("! docker exec cron cronstable run a --wait")


@pytest.mark.parametrize("path", sorted(REPO.glob("example/*/docker-compose.yml")), ids=lambda path: path.parent.name)
def test_an_example_forms_a_cluster_twice(shell, path):
    readme, compose = (path.parent / "README.md").read_text(), f"docker compose -f {path.relative_to(REPO)}"
    first, *others = re.findall(r"^    (.*docker compose .*)", readme, re.MULTILINE)
    ports = [port for one in yaml.safe_load(path.read_text())["services"].values() for port in one.get("ports", ())]
    for _ in range(2):
        shell.run(f"{first} --detach")
        for port in ports:
            view = f"curl -fs http://{port.rpartition(':')[0]}/cluster"
            answer = shell.run(f"""until {view} | grep -E '"quorate": ?true'; do sleep 1; done""")
            assert json.loads(answer)["conflict"] is False
        shell.run(*others, f"{compose} stop")
    shell.run(f"{compose} down --volumes")


def test_the_gossip_examples_replace_certificates_that_expire(shell):
    compose = "docker compose -f example/cluster/docker-compose.yml"
    inside = f"{compose} run --rm --entrypoint"
    shell.run(f"{inside} cronstable certs certs --days 1 /certs cronstable-a cronstable-b cronstable-c")
    shell.run(f"{compose} run --rm certs")
    shell.run(f"{inside} openssl certs x509 -noout -checkend {3000 * 86400} -in /certs/cronstable-c.pem")
    digest = f"{inside} sha256sum certs /certs/ca.pem 2>/dev/null"
    before = shell.run(digest)
    shell.run(f"{compose} run --rm certs")
    assert shell.run(digest) == before
    shell.run(f"{compose} down --volumes")


def test_the_guide_takes_an_application_on_an_older_python_to_three_replicas(docker, shell, tmp_path):
    guide, readme = read_blocks(APPLICATION_GUIDE), read_blocks(f"{APPLICATION}/README.md")
    cronstable = "docker compose exec jobs cronstable"
    shell.run(*readme["Run it"], *guide["Start three replicas"])
    assert '[[1,"acme","billed"]]' in shell.run(*readme["Try it"])
    assert "shipped 1 orders, on Python 3.11." in shell.run("docker compose logs jobs")
    assert "3 of 3 nodes up" in shell.run(f"{cronstable} status")
    shell.run(f"{cronstable} run prune --wait")
    assert shell.run("curl -fs http://127.0.0.1:8000/orders") == "[]\n"

    shell.run("git init -qb main && git add . && git -c user.name=a -c user.email=a@example.com commit -qm Begin")
    shell.run("echo initech >> customers.txt", *guide["One job for each customer"])
    assert re.findall(r"^[-+~>] \S+", shell.run(*guide["Check each change in CI"]), re.M) == ["+ invoice-initech"]

    shell.run(f"{cronstable} pause prune --for 1h")
    before = set(docker.list_containers())
    shell.run(*guide["A rolling update"])
    after = set(docker.list_containers())
    assert len(before - after) == len(after - before) == 3
    assert "1 paused" in shell.run(f"{cronstable} status || true")
    shell.run(f"{cronstable} run invoice-initech --wait")

    (tmp_path / APPLICATION / "cronstable.d/typo.yaml").write_text("jobs: [{name: a, command: a, schedule: never}]")
    (update,) = guide["A rolling update"]
    printed = shell.run("docker build -t shop .", f"( {update} ) 2>&1 || echo the release has failed")
    assert "typo.yaml" in printed
    assert "the release has failed" in printed
    assert set(docker.list_containers()) == after

    shell.run("until docker compose logs jobs | grep 'job ship: success'; do sleep 1; done")


def test_the_portable_folder_needs_only_glibc_and_leaves_the_jobs_environment_alone(docker, shell, tmp_path):
    job = {"name": "plain", "command": ["env"], "schedule": "0 6 * * *", "timezone": "Asia/Kathmandu"}
    config = {"jobs": [job], "web": {"listen": ["http://127.0.0.1:8080"]}}
    (tmp_path / "bare").mkdir()
    (tmp_path / "bare/jobs.yaml").write_text(json.dumps(config))
    (tmp_path / "bare/Dockerfile").write_text(BARE_IMAGE)
    shell.run(*read_blocks(APPLICATION_GUIDE)["Add cronstable to the image"], "docker build -t bare bare")
    start = "docker run -d --name bare --network none --read-only"
    shell.run(f"{start} --user 1234 bare")
    cronstable = "docker exec bare /opt/cronstable/bin/cronstable"
    shell.run(f"{cronstable} health --wait 60")
    assert all(plugin["ok"] for plugin in json.loads(shell.run(f"{cronstable} plugins --json")))
    assert json.loads(shell.run(f"{cronstable} next plain -n 1 --json"))[0].endswith("T00:15:00Z")

    shell.run(f"{cronstable} run plain --wait")
    seen = re.findall(r"(?!CRONSTABLE_)\b[A-Z_]+=.*", shell.run(f"{cronstable} logs plain"))
    assert sorted(seen) == sorted(shell.run("docker exec bare env").splitlines())

    # Without setpriv, a helper on the daemon's interpreter changes the user.
    (tmp_path / "bare/jobs.yaml").write_text(json.dumps(config | {"defaults": {"user": 1234, "group": 1234}}))
    shell.run("docker rm -f bare", "docker build -t bare bare", f"{start} bare")
    shell.run(f"{cronstable} health --wait 60", f"{cronstable} run plain --wait")
