"""Tests where a daemon's own files are, and that they hold what was written last."""

import pytest

from cronstable.system.node_files import StateDirectoryFiles


@pytest.mark.parametrize(
    ("variables", "folder"),
    [
        ({"STATE_DIRECTORY": "{0}/a:{0}/b", "XDG_STATE_HOME": "{0}/c"}, "a"),
        ({"XDG_STATE_HOME": "{0}/c"}, "c/cronstable"),
        ({}, ".local/state/cronstable"),
    ],
)
def test_the_next_daemon_of_a_configuration_reads_the_last_write(tmp_path, monkeypatch, variables, folder):
    monkeypatch.setenv("HOME", str(tmp_path))
    environ = {name: value.format(tmp_path) for name, value in variables.items()}
    for data in (b"a longer text", b"short"):
        StateDirectoryFiles(environ, "/etc/one").write("key", data)
    assert StateDirectoryFiles(environ, "/etc/one/").read("key") == b"short"
    assert len(list((tmp_path / folder).iterdir())) == 1
    for path, key in (("/etc/other", "key"), ("/etc/one", "other")):
        with pytest.raises(FileNotFoundError):
            StateDirectoryFiles(environ, path).read(key)


def test_a_write_follows_no_link(tmp_path):
    files = StateDirectoryFiles({"STATE_DIRECTORY": str(tmp_path)}, "/etc/one")
    files.write("key", b"")
    (path,) = tmp_path.iterdir()
    path.unlink()
    path.symlink_to(tmp_path / "target")
    with pytest.raises(OSError, match="symbolic link"):
        files.write("key", b"")
