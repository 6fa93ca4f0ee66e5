"""The set-ups in which ``make bench`` starts many runs: one daemon, or three nodes with claims and history."""

import runpy
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import Case, Daemon, create_directory, find_free_ports, run_daemon, wait_for

Server = runpy.run_path(str(Path(__file__).parents[1] / "plugins/cronstable-postgres/tests/postgres_server.py"))[
    "Server"
]


@dataclass(frozen=True)
class Setup:
    """Running daemons, with the leader first. ``server`` is their PostgreSQL server, if they have one."""

    nodes: list[Daemon]
    server: Any = None

    def count_transactions(self) -> int:
        """Return the number of transactions that have written to PostgreSQL, or 0 without it."""
        if self.server is None:
            return 0
        return int(self.server.query("SELECT txid_snapshot_xmax(txid_current_snapshot())")[0][0])


@contextmanager
def run_setup(
    case: Case, jobs: list[str], store: str | None, settings: Mapping[str, str] | None = None, **sections: object
) -> Iterator[Setup]:
    """Start three nodes on the store ``postgres`` or ``directory``. Without a store, start one daemon.

    ``settings`` are those of PostgreSQL, and ``sections`` are added to each configuration.
    """
    if store is None:
        with run_daemon(case, jobs, None, **sections) as daemon:
            daemon.wait_until_up(case.timeout)
            yield Setup([daemon])
        return
    with ExitStack() as stack:
        server, (port, *ports) = None, find_free_ports(4)
        if store == "postgres":
            server = stack.enter_context(closing(Server(port, fsync="on", shared_buffers="128MB", **settings or {})))
            server.start()
            cluster = state = {"backend": "postgres", "postgres": {"url": server.url}}
        else:
            path = str(stack.enter_context(create_directory()))
            cluster, state = (
                {"backend": "filesystem", "filesystem": {"path": path}},
                {"path": path, "topology": "shared"},
            )
        nodes = []
        for web in ports:
            sections |= {"cluster": {**cluster, "nodeName": f"n{web}"}, "state": state}
            nodes.append(stack.enter_context(run_daemon(case, jobs, web, **sections)))
            nodes[-1].wait_until_up(case.timeout)
        wait_for(lambda: any(node.read_cluster().get("is_leader") for node in nodes), "leader", case.timeout)
        yield Setup(sorted(nodes, key=lambda node: not node.read_cluster().get("is_leader")), server)
