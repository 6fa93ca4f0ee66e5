"""Settings, addresses, names and the choice of processes. No test here opens a connection."""

import subprocess
import sys
from dataclasses import replace

import pytest
from cronstable_docker import cronstable_runners
from cronstable_docker.address import choose_address
from cronstable_docker.execs import _WRAPPER
from cronstable_docker.images import HUB, split_image
from cronstable_docker.processes import Members, Process, parse_listing
from cronstable_docker.settings import check_job, parse
from cronstable_docker.shared import find_own_container
from cronstable_docker.spec import name_run

from cronstable.api import InvalidSettings, JobOptions, Occurrence, Severity, TlsFiles

NEW, RUNNING = {"image": "tool"}, {"service": "app", "command": "date"}


@pytest.mark.parametrize(
    ("host", "is_local"),
    [
        (None, True),
        ("unix:///run/podman/podman.sock", True),
        ("tcp://LocalHost:2375", True),
        ("127.0.0.2:2375", True),
        ("https://[::1]", True),
        ("tcp://0.0.0.0:2375", True),
        ("tcp://host.docker.internal:2375", True),
        ("tcp://docker:2376", False),
        ("https://localhost.example.com", False),
        ("http://192.0.2.7", False),
    ],
)
def test_only_an_engine_on_the_network_is_the_same_for_all_nodes(host, is_local):
    (backend,) = cronstable_runners()
    assert backend.node_local(parse(NEW | ({"host": host} if host else {}))) is is_local


@pytest.mark.parametrize(
    ("section", "path", "message"),
    [
        ({"command": "date"}, (), "names no container"),
        (RUNNING | NEW, ("image",), "also has `service`"),
        ({"container": "app", "user": "www"}, (), "`command` is missing"),
        (RUNNING | {"command": []}, ("command",), "must not be empty"),
        (RUNNING | {"mem_limit": "1g"}, ("mem_limit",), "cannot change a container that exists"),
        ({"container": "../info?a", "command": "date"}, ("container",), "not valid"),
        ({"image": "../tool"}, ("image",), "not valid"),
        ({"image": "https://me:hunter2@registry.test/tool"}, ("image",), "not valid"),
        (NEW | {"networks": ["a", "b/c"]}, ("networks", 1), "not valid"),
        (NEW | {"networks": ["a"], "network_mode": "host"}, ("network_mode",), "also has `networks`"),
        (NEW | {"working_dir": "app"}, ("working_dir",), "not valid"),
        (NEW | {"volumes": ["./data:/data"]}, ("volumes", 0), "cannot resolve"),
        (NEW | {"volumes": ["data"]}, ("volumes", 0), "not a mount"),
        (NEW | {"volumes": [":/data"]}, ("volumes", 0), "not a mount"),
        (NEW | {"volumes": ["data:/data:readonly"]}, ("volumes", 0), "unknown option"),
        (NEW | {"volumes": ["a:/data", "b:/data/:ro"]}, ("volumes", 1), "an earlier mount"),
        (NEW | {"hostname": "h", "network_mode": "service:app"}, ("hostname",), "its host name too"),
        (NEW | {"mem_limit": "512"}, ("mem_limit",), "at least 6m"),
        (NEW | {"entrypoint": "restic", "command": "backup /data"}, ("command",), "replaces `entrypoint`"),
        (NEW | {"entrypoint": "sh -c 'a"}, ("entrypoint",), "open quote"),
        (NEW | {"host": "ssh://me@far.test"}, ("host",), "ssh -L"),
        (NEW | {"host": "tcp://me:hunter2@far.test"}, ("host",), "not an engine's address"),
        (NEW | {"host": "/run/engine.sock"}, ("host",), "not an engine's address"),
        (NEW | {"host": "unix:///run/engine.sock", "tls": {"ca": "ca.pem"}}, ("host",), "has no TLS"),
    ],
)
def test_a_mistake_gets_one_problem(section, path, message):
    with pytest.raises(InvalidSettings) as raised:
        parse(section)
    (problem,) = raised.value.problems
    assert (problem.path, message in problem.message, "hunter2" in repr(problem)) == (path, True, False)


@pytest.mark.parametrize(
    ("host", "environ", "expected", "ca"),
    [
        (None, {}, "/var/run/docker.sock", None),
        (None, {"DOCKER_HOST": "unix:///a.sock", "DOCKER_TLS_VERIFY": "1"}, "/a.sock", None),
        ("unix:///b.sock", {"DOCKER_HOST": "unix:///a.sock"}, "/b.sock", None),
        (None, {"DOCKER_HOST": "tcp://far.test"}, "http://far.test:2375", None),
        (None, {"DOCKER_HOST": "far.test:2376"}, "https://far.test:2376", "/home/me/.docker/ca.pem"),
        ("tcp://[::1]", {"DOCKER_TLS": "1", "DOCKER_CONFIG": "/c"}, "https://[::1]:2376", "/c/ca.pem"),
        ("tcp://far.test:1", {"DOCKER_CERT_PATH": "/certs"}, "https://far.test:1", "/certs/ca.pem"),
        ("http://proxy.test:1", {"DOCKER_TLS_VERIFY": "1"}, "http://proxy.test:1", None),
    ],
)
def test_the_address_comes_from_the_job_or_from_dockers_variables(host, environ, expected, ca):
    address = choose_address(host, TlsFiles(), {"HOME": "/home/me", **environ}, lambda path: True)
    assert (str(address), address.tls.ca) == (expected, ca)


@pytest.mark.parametrize(
    ("image", "parts"),
    [
        ("alpine", (HUB, "alpine", "latest")),
        ("restic/restic:0.18.0", (HUB, "restic/restic", "0.18.0")),
        ("docker.io/library/alpine:3", (HUB, "docker.io/library/alpine", "3")),
        ("localhost/tool", ("localhost", "localhost/tool", "latest")),
        ("r.test:5000/a/b:1@sha256:ab", ("r.test:5000", "r.test:5000/a/b", "sha256:ab")),
    ],
)
def test_an_image_has_a_registry_and_one_tag(image, parts):
    assert split_image(parse({"image": image}).image) == parts


def test_a_name_separates_attempts_and_deployments_and_never_changes():
    first = Occurrence("Nightly backup/ü", "0" * 32, 0, 1_800_000_000)

    def name(occurrence=first, section=NEW, project=None, environment=()):
        return name_run(occurrence, parse(section).digest, project, environment)

    assert name() == "nightly-backup-20270115-080000-3e909124e43c-0"
    assert name() == name(section=NEW | {"host": "tcp://far.test"}) == name(environment=[("API_TOKEN", "hunter2")])
    others = [name(replace(first, attempt=1)), name(replace(first, id="1" * 32)), name(project="staging")]
    others += [name(section=NEW | {"volumes": ["a:/a"]}), name(environment=[("STAGE", "test")])]
    assert len({name(), *others}) == 6


def test_the_daemons_container_is_the_one_whose_host_name_is_mounted():
    one = "a" * 64
    assert find_own_container(f"1 2 0:3 /overlay-containers/{one}/userdata/hostname /etc/hostname rw") == one
    assert find_own_container(f"1 2 0:3 / /var/lib/docker/containers/{one}/mounts/shm rw") is None


def test_a_listing_survives_odd_names_and_drops_zombies():
    text = "+ 7 (a) Z 1 (b) S 1 6 5 0\n- 8 (c) Z 1 8 8 0\n- 9 (cut\n\ncronstable-ok\n"
    assert parse_listing(text) == [Process(7, 1, 6, 5, is_marked=True)]


def test_the_members_of_a_run_never_include_the_application():
    application = [Process(1, 0, 1, 1), Process(2, 1, 1, 1), Process(30, 0, 30, 30)]
    # This runtime gives an exec no session of its own.
    assert Members(10).select([*application, Process(10, 0, 1, 1), Process(11, 10, 1, 1)]) == [10, 11]
    members = Members(10)
    assert members.select([*application, Process(10, 0, 10, 10), Process(11, 10, 11, 11)]) == [-11, -10]
    assert members.select([*application, Process(12, 1, 11, 11)]) == [-11]
    assert members.select([*application, Process(10, 0, 10, 10)]) == []


def test_values_that_cannot_reach_a_started_container_are_named():
    job = JobOptions(environment=(("MODE", "full"),), raw={"params": {"day": {}}})
    found = [(problem.path, problem.severity) for problem in check_job(parse({"container": "dump"}), job)]
    assert found == [(("params",), Severity.ERROR), (("environment",), Severity.ADVISORY)]
    assert [*check_job(parse(NEW), job), *check_job(parse(RUNNING), job)] == []


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
def test_the_wrapper_of_an_exec_leaves_its_exit_code_and_follows_no_link(tmp_path, shell):
    def run(file, script):
        command = [shell, "-c", _WRAPPER, "name", "id", tmp_path / file, "sh", "-c", script]
        done = subprocess.run(command, capture_output=True, text=True, check=False, start_new_session=True)
        return done.returncode, done.stdout.partition("\n")[2], done.stderr, (tmp_path / file).read_text()

    assert run("code", "echo a; echo b >&2; exit 3") == (3, "a\n", "b\n", "id 3\n")
    assert run("code", "kill -TERM 0") == (143, "", "", "id 143\n")
    (tmp_path / "link").symlink_to(tmp_path / "code")
    assert run("link", "exit 5") == (5, "", "", "id 143\n")


def test_the_hooks_do_not_load_the_client():
    code = "import sys, cronstable_docker; print({'aiohttp', 'anyio', 'click', 'yaml'} & set(sys.modules))"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "set()\n"
