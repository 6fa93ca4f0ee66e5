"""A folder that counts as an NFS mount, and whose files can hang. It needs neither root nor a server."""

import fcntl
import os
import signal
from contextlib import contextmanager

import pytest


class Share:
    def __init__(self, tmp_path, monkeypatch):
        self.path, table = tmp_path / "the share", tmp_path / "mountinfo"
        self.path.mkdir()
        point = str(self.path).replace(" ", "\\040")
        table.write_text(f"1 0 8:1 / / rw - overlay none rw\n2 1 0:50 / {point} rw shared:1 - nfs4 nas:/ rw\n")
        monkeypatch.setattr("cronstable.system.mounts.MOUNT_TABLE", str(table))
        self._leases = []

    def write(self, name, text):
        """Write an executable file, and return its path."""
        (file := self.path / name).write_text(text)
        file.chmod(0o755)
        return str(file)

    @contextmanager
    def hanging(self):
        """Make each open and exec of the files sleep in the kernel, by holding leases on them."""
        try:
            for file in self.path.iterdir():
                self._leases.append(fd := os.open(file, os.O_RDONLY))
                try:
                    fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)  # The default signal would end the tests.
                    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
                except AttributeError, OSError:
                    pytest.skip("needs Linux's file leases")
            yield
        finally:
            while self._leases:
                os.close(self._leases.pop())

    def count_awaited(self):
        """Return the number of files that something has tried to open."""
        return sum(fcntl.fcntl(fd, fcntl.F_GETLEASE) != fcntl.F_WRLCK for fd in self._leases)
