"""Fixtures for real PostgreSQL servers. Each module starts one, and each test has its own namespace."""

import runpy
import uuid
from contextlib import closing
from pathlib import Path

import pytest


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture(scope="session")
def make_server(free_ports):
    server_class = runpy.run_path(str(Path(__file__).with_name("postgres_server.py")))["Server"]
    if not server_class.find():
        pytest.skip(server_class.MISSING)
    return lambda **options: closing(server_class(*free_ports(1), **options))


@pytest.fixture(scope="module")
def pgbouncer(server, free_ports):
    """Provide the port of a pgbouncer in front of the module's ``server``."""
    if not server.find("pgbouncer"):
        pytest.skip("pgbouncer is not installed: apt-get install pgbouncer")
    [port] = free_ports(1)
    with server.run_pgbouncer(port):
        yield port


@pytest.fixture
def namespace():
    return f"n{uuid.uuid4().hex}"
