"""Without a token, a daemon that runs as root obeys only root on loopback."""

import os
import socket
import struct
from contextlib import contextmanager

import pytest

from cronstable_daemon.builtin.web.server import peer_user
from tests.integration.daemon import Daemon

pytestmark = [pytest.mark.integration, pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")]

NOBODY = 65534
JOB = {"name": "dump", "schedule": "@manual", "command": "true"}


def open_socket(uid, family=socket.AF_INET):
    """Return a socket that the kernel shows as that user's."""
    opened = socket.socket(family)
    os.fchown(opened.fileno(), uid, -1)
    return opened


@contextmanager
def connect(client, address="127.0.0.1"):
    """Yield the server's end of a connection."""
    with client, socket.create_server(("127.0.0.1", 0)) as listener:
        client.connect((address, listener.getsockname()[1]))
        with listener.accept()[0] as connected:
            yield connected


@pytest.mark.parametrize("uid", [0, NOBODY])
@pytest.mark.parametrize("way", ["plain", "IPv6 socket", "bound to the interface", "done with sending"])
def test_the_kernel_names_the_caller(uid, way):
    if way == "IPv6 socket" and not os.path.exists("/proc/net/if_inet6"):
        pytest.skip("this kernel has no IPv6")
    client = open_socket(uid, socket.AF_INET6 if way == "IPv6 socket" else socket.AF_INET)
    if way == "bound to the interface":
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    with connect(client, "::ffff:127.0.0.1" if way == "IPv6 socket" else "127.0.0.1") as connected:
        if way == "done with sending":
            client.shutdown(socket.SHUT_WR)
        assert peer_user.may_be_root(connected) == (uid == 0)


@pytest.mark.parametrize("resets", [False, True])
def test_a_caller_who_hangs_up_does_not_pass_for_root(resets):
    client = open_socket(NOBODY)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
    with connect(client) as connected:
        client.close()
        assert not peer_user.may_be_root(connected)


@pytest.mark.parametrize("name", ["_SOCK_DIAG", "_BY_FAMILY"])
def test_a_kernel_that_does_not_say_leaves_the_caller_local(monkeypatch, name):
    monkeypatch.setattr(peer_user, name, 99)
    with connect(open_socket(NOBODY)) as connected:
        assert peer_user.may_be_root(connected)


def test_another_user_gets_only_the_state(tmp_path, free_ports):
    def ask(uid, request):
        with open_socket(uid) as client:
            client.connect(("127.0.0.1", daemon.port))
            client.sendall(f"{request} HTTP/1.0\r\n\r\n".encode())
            with client.makefile() as answer:
                text = answer.read()
        return int(text.split()[1]), text

    with Daemon(tmp_path, *free_ports(1), may_fork=True) as daemon:
        daemon.start({"jobs": [JOB]})
        assert [ask(NOBODY, each)[0] for each in ("GET /jobs", "GET /jobs/dump/logs")] == [200, 403]
        status, text = ask(NOBODY, "POST /jobs/dump/start")
        assert (status, "sudo" in text, "web.authTokens" in text) == (403, True, True)
        assert ask(0, "POST /jobs/dump/start")[0] == 200
        daemon.reload({"jobs": [JOB], "web": {"anonymousScopes": ["control"]}})
        daemon.wait_until(lambda: ask(NOBODY, "POST /jobs/dump/start")[0] == 200, "the open port")
