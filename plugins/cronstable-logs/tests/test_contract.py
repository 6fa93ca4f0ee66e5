"""The contract of log stores on virtual time: on a folder, and on a folder that fsspec reaches through the spool."""

from contextlib import asynccontextmanager, contextmanager

import pytest

from cronstable.testing.kit import violations
from cronstable.testing.log_contract import LogStoreContract


class FolderHarness:
    def __init__(self, top, open_node, as_url):
        self._share, self._open_node = top / "share", open_node
        self._share.mkdir()
        logs = self._share / "logs"
        self._section = {"url": f"file://{logs}", "spool": top / "spool"} if as_url else {"path": logs}

    @asynccontextmanager
    async def open_store(self):
        async with self._open_node(**self._section) as node:
            yield node.store

    @contextmanager
    def outage(self):
        away = self._share.rename(self._share.with_name("away"))
        self._share.symlink_to(self._share)
        try:
            yield
        finally:
            self._share.unlink()
            away.rename(self._share)


@pytest.mark.parametrize("as_url", [False, True])
def test_a_folder_passes_the_contract(tmp_path_factory, open_node, as_url):
    assert violations(LogStoreContract, lambda: FolderHarness(tmp_path_factory.mktemp("top"), open_node, as_url)) == {}
