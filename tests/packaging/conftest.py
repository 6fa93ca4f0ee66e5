"""Builds wheels of the host and all plugins, and installs them into a fresh virtual environment."""

import json
import os
import subprocess
import sys
import threading
import zipfile
from collections.abc import Callable, Iterator, Mapping
from email.message import Message
from email.parser import Parser
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.live.backends import create_postgres
from tests.packaging.pages import Shell, is_leader_change
from tests.wheels import build_source_archive, build_wheel

Wheels = Mapping[str, Path]
Run = Callable[..., "subprocess.CompletedProcess[str]"]

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
"""The pip of the tests. Installing another into a fresh venv takes several seconds."""


def clean_environment() -> dict[str, str]:
    """Return the environment without variables that point to the checkout or select plugins."""
    return {key: value for key, value in os.environ.items() if not key.startswith(("PYTHON", "CRONSTABLE", "VIRTUAL_"))}


def succeed(command: list[str | Path], cwd: Path) -> None:
    done = subprocess.run(
        command, cwd=cwd, env=clean_environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if done.returncode:
        pytest.fail(f"{' '.join(map(str, command))} ended with {done.returncode}\n{done.stdout}{done.stderr}")


@pytest.fixture(scope="session")
def projects(repo: Path) -> Mapping[str, Path]:
    """The project directory of each distribution, by name."""
    plugins = sorted(path.parent for path in repo.glob("plugins/*/pyproject.toml"))
    return {"cronstable": repo, **{path.name: path for path in plugins}}


@pytest.fixture(scope="session")
def wheels(projects: Mapping[str, Path], tmp_path_factory: pytest.TempPathFactory) -> Wheels:
    """One wheel of each distribution, built from its source archive."""
    built = {}
    for name, project in projects.items():
        out = tmp_path_factory.mktemp(name)
        archive = build_source_archive(project, out)
        succeed(["tar", "-xzf", archive], cwd=out)
        built[name] = build_wheel(out / archive.name.removesuffix(".tar.gz"), out)
    return built


@pytest.fixture(scope="session")
def metadata(wheels: Wheels) -> Mapping[str, Message]:
    """The METADATA of each wheel."""
    parsed = {}
    for name, wheel in wheels.items():
        with zipfile.ZipFile(wheel) as archive:
            (member,) = [entry for entry in archive.namelist() if entry.endswith(".dist-info/METADATA")]
            parsed[name] = Parser().parsestr(archive.read(member).decode("utf-8"))
    return parsed


@pytest.fixture(scope="session")
def environment(wheels: Wheels, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A fresh venv with the host and plugins, installed in one command as documented."""
    place = tmp_path_factory.mktemp("empty")
    venv = place / "venv"
    succeed([sys.executable, "-m", "venv", "--without-pip", venv], cwd=place)
    pip: list[str | Path] = [*PIP, "--python", venv, "install", "--quiet"]
    succeed([*pip, "--no-compile", *wheels.values()], cwd=place)
    return venv


@pytest.fixture
def run(environment: Path, tmp_path: Path) -> Run:
    """A function that runs a program of the venv outside the checkout: ``run("python", "-c", ...)``."""

    def command(program: str, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [environment / "bin" / program, *arguments],
            cwd=tmp_path,
            env={**clean_environment(), **variables},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    return command


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """The shell of a new user who has Python and an empty home. Only installer settings and caches are shared."""
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in ("python", "python3", "python3.15"):
        (programs / name).symlink_to(Path(sys.executable).resolve())
    personal = ("PIPX_", "UV_TOOL_", "XDG_DATA_", "XDG_BIN_", "XDG_STATE_", "KUBE", "HELM_")
    env = {key: value for key, value in clean_environment().items() if not key.startswith(personal)}
    env.pop("MAKEFLAGS", None)  # It would pass the PYTHON of `make test-install` on to the user's `make install`.
    env.setdefault("XDG_CONFIG_HOME", str(Path.home() / ".config"))
    env.setdefault("XDG_CACHE_HOME", str(Path.home() / ".cache"))
    path = [str(programs), *(folder for folder in os.get_exec_path() if not Path(folder, "cronstable").exists())]
    env |= {"HOME": str(tmp_path), "PATH": os.pathsep.join(path), "UV_PYTHON_DOWNLOADS": "never"}
    with Shell(tmp_path, env) as session:
        yield session


@pytest.fixture
def database(free_ports, tmp_path):
    """A PostgreSQL server that asks all roles but ``postgres`` for a password, over TLS.

    Its certificate is ``~/server.pem``. Like Debian's, it is self-signed and no CA.
    """
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    command = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db {extensions} -keyout server.key -out server.pem"
    succeed([*command.split()], cwd=tmp_path)
    with create_postgres(free_ports, ssl="on", ssl_cert_file="../server.pem", ssl_key_file="../server.key") as server:
        for name in ("server.pem", "server.key"):
            server.write_file(name, (tmp_path / name).read_text())
        server.write_file("data/pg_hba.conf", "host all postgres all trust\nhostssl all all all scram-sha-256\n")
        server.start()
        yield server


@pytest.fixture
def chat(free_ports):
    """A webhook. ``texts`` holds each alert, and ``subjects`` its first line. ``elections`` has the new leaders."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
            if is_leader_change(text):
                server.elections.append(text)
            else:
                server.texts.append(text)
                server.subjects.append(text.splitlines()[0])
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.texts, server.subjects, server.elections = [], [], []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
