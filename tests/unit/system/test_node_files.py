"""Tests where a daemon's own files are, and that they hold what was written last."""

from pathlib import Path

import pytest

from cronstable.system.node_files import StateDirectoryFiles, find_state_directory, is_temporary, locate_default_store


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
        files = StateDirectoryFiles(environ, "/etc/one")
        files.write("key", data)
        files.unlock()
    assert StateDirectoryFiles(environ, "/etc/one/").read("key") == b"short"
    assert len(list((tmp_path / folder).iterdir())) == 1
    for path, key in (("/etc/other", "key"), ("/etc/one", "other")):
        with pytest.raises(FileNotFoundError):
            StateDirectoryFiles(environ, path).read(key)


@pytest.mark.parametrize(
    ("names", "files", "chosen"),
    [
        ("backups cronstable", "", "cronstable"),
        ("backups cronstable-root dumps", "", "cronstable-root"),
        ("backups cronstable", "backups/state/of-a-job", "cronstable"),
        ("backups cronstable", "cronstable/state/default.owner", "cronstable"),
        ("backups cronstable", "backups/state/default.owner", "backups"),
        ("backups cronstable", "backups/state/default.owner cronstable/state/default.owner", "backups"),
        ("backups cronstable", "backups/.node-0123", "backups"),
        ("archive backups cronstable", "backups/.copy-0123", "backups"),
        ("backups jobs", "jobs/state/default.owner", "jobs"),
        ("backups jobs", "", "backups"),
    ],
)
def test_of_several_directories_the_one_with_our_data_or_our_name_counts(tmp_path, names, files, chosen):
    for file in files.split():
        (tmp_path / file).parent.mkdir(parents=True)
        (tmp_path / file).touch()
    environ = {"STATE_DIRECTORY": ":".join(str(tmp_path / name) for name in names.split())}
    assert find_state_directory(environ) == tmp_path / chosen
    assert locate_default_store(environ) == str(tmp_path / chosen / "state")


def test_a_write_follows_no_link(tmp_path):
    files = StateDirectoryFiles({"STATE_DIRECTORY": str(tmp_path)}, "/etc/one")
    files.write("key", b"")
    (path,) = tmp_path.iterdir()
    path.unlink()
    path.symlink_to(tmp_path / "target")
    with pytest.raises(OSError, match="symbolic link"):
        files.write("key", b"")


MOUNTS = r"""1 0 0:1 / / rw shared:1 - overlay overlay rw
2 1 8:1 /volumes/a/_data /var/lib/a\040b rw - ext4 /dev/sda1 rw
3 1 8:1 /pods/1/volumes/kubernetes.io~empty-dir/tmp /tmp rw - ext4 /dev/sda1 rw
4 1 8:1 /data /data rw - ext4 /dev/sda1 rw
5 4 0:2 / /data rw - tmpfs  rw
"""


@pytest.mark.parametrize(
    ("directory", "expected"), [("/var/lib/a b/c", False), ("/var/lib/a bc", True), ("/tmp", True), ("/data/a", True)]
)
def test_only_a_volume_outlasts_a_container(directory, expected):
    assert is_temporary(Path(directory), MOUNTS) is expected


def test_a_copy_is_private_and_whole_or_gone(tmp_path, monkeypatch):
    def refuse(_):
        raise OSError("No space left on device")

    files = StateDirectoryFiles({"STATE_DIRECTORY": str(tmp_path / "new")}, "/etc/one")
    for data in (b"long" * 1000, b"short"):
        files.replace_copy("key", data)
        assert files.read_copy("key") == data
        (path,) = (tmp_path / "new").iterdir()
        assert path.stat().st_mode & 0o777 == 0o600
        path.with_suffix(".new").write_text("left by a crash")
    monkeypatch.setattr("os.fsync", refuse)
    with pytest.raises(OSError, match="No space"):
        files.replace_copy("key", b"newer")
    assert list((tmp_path / "new").iterdir()) == []
