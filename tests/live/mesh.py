"""Ports, certificates and breakable links for gossip clusters of real daemons."""

import asyncio
import socket
import threading

import trustme

from tests.integration.daemon import wait_until

INTERVAL, TIMEOUT = 1.0, 2.0
BOUND = 2 * INTERVAL + TIMEOUT
"""The documented failover time, in seconds."""
LONG_TIMEOUT = 10.0
"""The ``connectTimeout`` of tests that never wait for it, so that a stall of a busy machine moves no leadership."""
SLACK = 15.0
"""Extra seconds for a busy machine. These tests do not measure speed."""


class Link:
    """A TCP proxy in its own thread that forwards ``port`` to ``target`` while the link is up."""

    def __init__(self, target):
        self.target = target
        self.up = True
        self._pipes = set()
        self._server = None
        self._loop = asyncio.new_event_loop()
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port = int(self._socket.getsockname()[1])
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        asyncio.set_event_loop(self._loop)
        self._server = self._loop.run_until_complete(asyncio.start_server(self._accept, sock=self._socket))
        self._loop.run_forever()

    async def _accept(self, reader, writer):
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        except OSError:
            # The target is not listening.
            writer.transport.abort()
            return
        self._pipes |= {writer, far_writer}
        await asyncio.gather(self._pump(reader, far_writer), self._pump(far_reader, writer))
        self._pipes -= {writer, far_writer}

    async def _pump(self, reader, writer):
        try:
            while data := await reader.read(65536):
                if self.up:
                    writer.write(data)
        except OSError:
            writer.transport.abort()
        writer.close()

    async def _end(self):
        """Abort connections until all forwarding tasks have ended, including those that are still connecting."""
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for pipe in self._pipes:
                pipe.transport.abort()
            await asyncio.wait(tasks, timeout=0.1)
        if self._server is not None:
            self._server.close()
        # An aborted transport closes its socket in the next iteration of the loop.
        await asyncio.sleep(0)

    def stop(self):
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()


class Certificates:
    """Certificates of one CA, in files."""

    def __init__(self, directory):
        self.directory = directory
        self.ca = trustme.CA()

    def issue(self, name, ca=None, not_after=None):
        paths = {key: self.directory / f"{name}-{key}.pem" for key in ("ca", "cert", "key")}
        leaf = (ca or self.ca).issue_cert("localhost", "127.0.0.1", not_after=not_after)
        self.ca.cert_pem.write_to_path(str(paths["ca"]))
        leaf.private_key_pem.write_to_path(str(paths["key"]))
        paths["cert"].write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
        return paths


class Mesh:
    """Ports, certificates and one link for each ordered pair of nodes."""

    def __init__(self, directory, ports, *, links=False, timeout=LONG_TIMEOUT):
        self.timeout = timeout
        self.certificates = Certificates(directory)
        self.ports = ports
        self.names = [f"node-{chr(97 + i)}" for i in range(len(ports))]
        pairs = [(i, j) for i in range(len(ports)) for j in range(len(ports)) if i != j] if links else []
        self.links = {pair: Link(ports[pair[1]]) for pair in pairs}

    def cluster_of(self, i, members=None):
        """Return the cluster keys for node ``i``. ``members`` defaults to all nodes."""
        files = self.certificates.issue(self.names[i])
        tls = ", ".join(f"{key}: {path}" for key, path in files.items())
        others = [j for j in (range(len(self.ports)) if members is None else members) if j != i]
        hosts = "".join(f"    - host: 127.0.0.1:{self._port(i, j)}\n" for j in others)
        return (
            f"  listen: 127.0.0.1:{self.ports[i]}\n  tls: {{{tls}}}\n  peers:\n{hosts}"
            f"  interval: {INTERVAL:g}\n  connectTimeout: {self.timeout:g}\n  electLeader: true\n"
        )

    def _port(self, i, j):
        link = self.links.get((i, j))
        return link.port if link is not None else self.ports[j]

    def cut(self, i, *, up=False):
        """Cut all links of node ``i``, or restore them."""
        for (x, y), link in self.links.items():
            if i in (x, y):
                link.up = up

    def close(self):
        for link in self.links.values():
            link.stop()


def settle(fleet):
    """Wait until all nodes agree that the lowest name leads. Another node may lead briefly after a start."""
    fleet.wait_until_whole()
    wait_until(lambda: fleet.leaders() == [fleet.nodes[0]], BOUND + SLACK, "the lowest name to lead")
    fleet.wait_until_whole()
    wait_until(lambda: fleet.wait_for_leader(30) is fleet.nodes[0], 30, "the fleet's own polls to show it")
