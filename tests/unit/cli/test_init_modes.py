"""The service's user can read what ``init`` writes for it."""

import os

from cronstable_daemon.cli.init import write_starter


def test_a_strict_umask_does_not_hide_the_starter_from_the_service(tmp_path):
    previous = os.umask(0o077)
    try:
        path = write_starter(str(tmp_path / "etc"), None, has_store=True)
    finally:
        os.umask(previous)
    assert [os.stat(each).st_mode & 0o777 for each in (tmp_path / "etc", path)] == [0o755, 0o644]
