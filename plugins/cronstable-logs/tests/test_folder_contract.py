"""The contract of log stores, on a folder."""

from contextlib import contextmanager

from cronstable_logs.settings import parse
from cronstable_logs.store import open_store

from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable.testing.kit import violations
from cronstable.testing.log_contract import LogStoreContract


class FolderHarness:
    def __init__(self, path):
        self.path = path

    def open_store(self):
        return open_store(parse({"path": str(self.path / "logs")}), FakeHost(VirtualClock.of_loop()))

    @contextmanager
    def outage(self):
        away = self.path.rename(self.path.with_suffix(".away"))
        self.path.touch()
        try:
            yield
        finally:
            self.path.unlink()
            away.rename(self.path)


def test_a_folder_passes_the_contract(tmp_path_factory):
    assert violations(LogStoreContract, lambda: FolderHarness(tmp_path_factory.mktemp("share"))) == {}
