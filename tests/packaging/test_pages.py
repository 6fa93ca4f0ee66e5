"""Runs the commands of the README and the install pages as a new user would."""

import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time

import pytest

from cronstable import __version__
from tests.conftest import LAST_RELEASE
from tests.live.fleet import get
from tests.packaging.pages import REPO, read_blocks, slow_install
from tests.wheels import build_wheel

README, PACKAGES = read_blocks("README.md"), read_blocks("docs/reference/packages.md")
PAGES = [REPO / "README.md", REPO / "docs/reference/packages.md", *sorted(REPO.glob("docs/install/*.md"))]
INSTALL, INIT, START = (line.partition("#")[0] for line in README["Install"][0].splitlines())
IN_HOME = "export PREFIX=~/.local PATH=~/.local/bin:$PATH PIP_COMPILE=0"
"""Makes root install like any other user. Most installed modules are never imported, so pip need not compile them."""
SOURCES = ("From a checkout", "From built packages", "From git")
MARKED_VERSION = f"{__version__}+new"
"""The version that an upgrade installs. pip would skip a wheel that has the same number as the last release."""

TESTED = {
    "README.md": {"Install", "Run a cluster", "Use"},
    "packages.md": {*SOURCES, "Python", "Building packages", "Checking the installation"},
    "one-machine.md": {"Install", "Configure"},  # the second in test_image.py
    "from-cron.md": {"Import", "Switch", "Go back"},  # test_from_cron.py
    # test_from_cron_to_a_cluster.py; the playbook in tests/hosts/test_from_cron.py
    "from-cron-to-a-cluster.md": {"Prepare", "Collect the files", "Move the history", "Deploy", "Let a job fail over"},
    "once.md": set(),
    "proxy.md": {"Using it"},  # test_nginx.py
    "kubernetes.md": {"Install", "See a run", "Changing jobs", "Token"},  # test_chart.py, test_on_kubernetes.py
    "production.md": set(read_blocks("docs/install/production.md")),  # test_production.py checks that it runs them all
    "by-hand.md": set(read_blocks("docs/install/by-hand.md")),  # and these
    # test_on_docker.py
    "with-your-application.md": {
        "Add cronstable to the image",
        "Start three replicas",
        "Check each change in CI",
        "A rolling update",
        "One job for each customer",
    },
    "gossip.md": set(read_blocks("docs/install/gossip.md")),  # so does test_gossip_cluster.py
}
UNTESTED = {
    "README.md": {"Try it"},  # this suite itself, which includes the demo
    "one-machine.md": {"Start", "Build", "Run"},  # they change the machine's services, or need a container engine
}


@pytest.mark.parametrize("page", PAGES, ids=lambda p: p.name)
def test_every_command_block_is_accounted_for(page):
    assert set(read_blocks(page)) == TESTED[page.name] | UNTESTED.get(page.name, set())
    prose = re.sub(r"```.*?```", "", page.read_text(encoding="utf-8"), flags=re.DOTALL)
    assert "\n\n    " not in prose, "put commands into an sh block, so that the tests find them"


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """A git repository with a copy of the working tree."""
    path = tmp_path_factory.mktemp("clone") / "cronstable"
    shutil.copytree(REPO, path, ignore=shutil.ignore_patterns(".*", "__pycache__", "dist", "node_modules"))
    script = "git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm copy"
    subprocess.run(script, shell=True, cwd=path, check=True)
    return path


@pytest.fixture(scope="module")
def download(checkout, tmp_path_factory):
    """A directory that holds only ``dist``."""
    subprocess.run(*PACKAGES["Building packages"], shell=True, cwd=checkout, check=True)
    path = tmp_path_factory.mktemp("download")
    shutil.move(checkout / "dist", path)
    return path


@pytest.fixture(scope="module")
def installers(tmp_path_factory):
    """A directory with pipx and uv."""
    path = tmp_path_factory.mktemp("installers")
    subprocess.run([sys.executable, "-m", "venv", path], check=True)
    subprocess.run([path / "bin" / "pip", "install", "--quiet", "pipx", "uv"], check=True)
    return path / "bin"


def wait_until_a_run_is_stored(port):
    """Return just after the follower has seen a run end, since a kill during a run rightly causes a warning."""

    def count_successes():
        if answer := get(port, "/jobs/tick/runs"):
            runs = json.loads(answer[1])["runs"]
            return sum(run["outcome"] == "success" for run in runs)
        return None

    deadline, counts = time.monotonic() + 60, set()
    while len(counts - {None}) < 2:
        assert time.monotonic() < deadline, "the follower saw no run end"
        counts.add(count_successes())
        threading.Event().wait(0.05)


def check_failover(shell, ports):
    """Follow the README from an unrelated folder: start two nodes, kill the leader, and use the survivor."""
    blocks = README["Run a cluster"] + README["Use"]
    start, kill, use, stop = (re.sub(r"808([01])", lambda m: str(ports[int(m[1])]), text) for text in blocks)
    installed = len(shell.output)
    shell.run("mkdir ~/elsewhere && cd ~/elsewhere", start)
    shell.wait_for("tick on a")
    wait_until_a_run_is_stored(ports[1])
    assert "tick on b" not in shell.output
    assert get(ports[1], "/")[0] == 200, "the dashboard is missing"
    shell.run(kill)
    shell.wait_for("tick on b")
    shell.run(f"test -d ~/jobs || {INIT}", use, stop, "wait $B")
    assert re.findall(r"WARNING|fence|missed|fate-unknown\):|#[0-9a-f]{12}", shell.output[installed:]) == []


def check_install_hint(shell, directory):
    """Check that the command in the error about a missing plugin installs that plugin."""
    shell.run(f"cd {directory}", "echo 'cluster: {backend: etcd, etcd: {ttl: 15}}' > ~/etcd.yaml")
    error = shell.run("! cronstable --validate-config -c ~/etcd.yaml")
    shell.run(re.search(r"install it with: (.*?) +[(\[]", error)[1], "cronstable --validate-config -c ~/etcd.yaml")


def test_the_readme_cluster_survives_a_kill(shell, free_ports):
    """This is the real failover of ``make test``."""
    shell.run(f"PATH='{os.path.dirname(sys.executable)}':$PATH")
    check_failover(shell, free_ports(2))


@pytest.mark.integration
def test_the_first_job_succeeds_and_then_fails(shell):
    blocks = read_blocks("docs/first-job.md")
    shell.run(f"PATH='{os.path.dirname(sys.executable)}':$PATH", *blocks["Write the job"])
    good = shell.run("cronstable try disk -c ~/jobs --yes")
    assert "\nFilesystem " in good
    assert "disk: ok in " in good
    bad = shell.run(*blocks["Make it fail"], "! cronstable try disk -c ~/jobs --yes")
    assert "[disk stderr] df: /nowhere: No such file or directory" in bad
    assert "disk: failed in " in bad


def follow_the_first_commands(shell, checkout, port):
    """Type the README's three commands, and wait until the dashboard's API has a successful run."""
    said = shell.run(IN_HOME, f"cd {checkout}", INSTALL, INIT)
    assert f"  {INIT.strip()}\n  {START.strip()}\n" in said
    # Another test's `init` may choose the same port.
    address = re.search(r"dashboard: +http://(\S+)/", said)[1]
    shell.run(f"sed -i s/{address}/127.0.0.1:{port}/ ~/jobs/cronstable.yaml", f"{START} & DAEMON=$!")
    shell.wait_for("cronstable works")
    token = re.search(r"/#token=(\S+)", said)[1]
    deadline = time.monotonic() + 60
    while '"success"' not in str(answer := get(port, "/jobs/welcome/runs", token=token)):
        assert time.monotonic() < deadline, shell.output
        threading.Event().wait(0.05)
    assert json.loads(answer[1])["runs"][0]["outcome"] == "success"
    assert get(port, "/jobs/welcome/runs")[0] == 401
    assert get(port, "/")[0] == 200


@pytest.mark.integration
def test_three_commands_lead_to_a_run_in_the_dashboard(shell, checkout, free_ports):
    follow_the_first_commands(shell, checkout, *free_ports(1))
    assert not re.search("WARNING|uncomment", shell.output)
    # The daemon still writes into the same terminal.
    assert "changed: []\n" in shell.run('echo "changed: [$(git status --porcelain)]"')


@pytest.mark.integration
@slow_install
def test_make_install_upgrades_beside_a_running_daemon(shell, checkout, marked_checkout, free_ports):
    follow_the_first_commands(shell, checkout, *free_ports(1))
    check_install_hint(shell, checkout)
    assert "pip has failed" in shell.run(f"cd {marked_checkout}", "! make install PACKAGES=./absent")
    assert shell.run("cronstable --version").split()[-1] == __version__
    assert shell.run(INSTALL, "cronstable --version").split()[-1] == MARKED_VERSION
    shell.run("cronstable --validate-config -c ~/etcd.yaml", "cronstable run hello --wait -c ~/jobs")
    shell.run("kill $DAEMON", "wait $DAEMON")
    check_failover(shell, free_ports(2))


@pytest.mark.integration
@slow_install
def test_dist_has_a_wheel_and_a_source_archive_of_every_project(download, projects):
    stems = [f"{name.replace('-', '_')}-{__version__}" for name in projects]
    expected = {stem + suffix for stem in stems for suffix in (".tar.gz", "-py3-none-any.whl")}
    assert set(os.listdir(download / "dist")) == expected


@pytest.mark.integration
@slow_install
@pytest.mark.parametrize(
    ("source", "block"),
    [
        pytest.param(source, block, id=f"{source}-{block.split()[0]}")
        for source in SOURCES
        for block in PACKAGES[source]
    ],
)
def test_each_way_of_installing_gives_a_cluster(source, block, shell, checkout, installers, free_ports, request):
    directory = {"From a checkout": checkout, "From git": "~"}.get(source) or request.getfixturevalue("download")
    shell.run(f"PATH=~/.local/bin:$PATH:{installers} REPOSITORY={checkout.as_uri()}", f"cd {directory}")
    if block.startswith("pip "):
        shell.run("python3 -m venv ~/venv", ". ~/venv/bin/activate")
    shell.run(block)
    assert shell.run(*PACKAGES["Checking the installation"]).startswith(f"{__version__}\n")
    check_failover(shell, free_ports(2))
    check_install_hint(shell, directory)


@pytest.fixture(scope="module")
def marked_checkout(checkout, tmp_path_factory):
    """A checkout in which the host and ``cronstable-fs`` have ``MARKED_VERSION``. ``dist`` holds their wheels."""
    path = shutil.copytree(checkout, tmp_path_factory.mktemp("marked") / "cronstable")
    for file in path / "cronstable/__init__.py", path / "plugins/cronstable-fs/pyproject.toml":
        file.write_text(file.read_text().replace(f'"{__version__}"', f'"{MARKED_VERSION}"'))
    for project in path, path / "plugins/cronstable-fs":
        build_wheel(project, path / "dist")
    return path


@pytest.mark.integration
@slow_install
@pytest.mark.parametrize("source", ["From a checkout", "From built packages"])
def test_pip_upgrades_the_last_release(source, shell, marked_checkout, released_wheels, free_ports):
    def expect_installed(version):
        assert shell.run("cronstable --version").strip() == version
        installed = shell.run("pip list --format=freeze").split()
        assert {f"cronstable=={version}", f"cronstable-fs=={version}"} <= set(installed)

    old = f"{released_wheels['cronstable']} {released_wheels['cronstable-fs']}"
    shell.run("python3 -m venv ~/venv", ". ~/venv/bin/activate", f"pip install {old}")
    expect_installed(LAST_RELEASE)
    shell.run(f"cd {marked_checkout}", PACKAGES[source][0].replace("install", "install -U"), "cd")
    expect_installed(MARKED_VERSION)
    check_failover(shell, free_ports(2))


@pytest.mark.integration
@slow_install
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed: apt-get install systemd")
def test_the_systemd_page_installs_what_the_unit_runs(shell, checkout, tmp_path):
    def relocate(text):
        return re.sub(r"/(opt|etc|usr/local)/", rf"{tmp_path}/\1/", text.replace("sudo ", ""))

    packaging = shutil.copytree(checkout, tmp_path / "checkout") / "packaging"
    unit = packaging / "systemd/cronstable.service"
    for file in unit, packaging / "install.py":
        file.write_text(relocate(file.read_text()).replace("os.geteuid()", "0"))
    shell.run("cd checkout", *map(relocate, read_blocks("docs/install/one-machine.md")["Install"]))
    assert "valid, " in shell.run(re.search(r"ExecReload=(.*)", unit.read_text())[1])


@pytest.mark.integration
@slow_install
@pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is not installed: conda install micromamba")
def test_the_readme_works_with_a_python_beside_the_older_one_of_the_system(shell, free_ports, tmp_path):
    (block,) = PACKAGES["Python"]
    programs = tmp_path / "usr/local/bin"
    programs.mkdir(parents=True)
    (programs / "python3").symlink_to("/bin/false")
    shell.run(re.sub(r" /(opt|usr/local)/", rf" {tmp_path}/\1/", block.replace("sudo ", "")))
    shell.run(f"PATH='{programs}':$PATH", IN_HOME, f"cd '{REPO}'", INSTALL)
    prefix = (tmp_path / "opt/python3.15").resolve()
    found = shell.run("~/.local/lib/cronstable/bin/python -c 'import sys; print(sys.base_prefix)'")
    assert os.path.realpath(found.strip()) == str(prefix)
    # micromamba follows a link when it updates or removes its files.
    owned = [prefix / "share/zoneinfo", prefix / "ssl/cert.pem"]
    assert [path for path in owned if not path.resolve().is_relative_to(prefix)] == []
    check_failover(shell, free_ports(2))
    assert "Traceback" not in shell.output
