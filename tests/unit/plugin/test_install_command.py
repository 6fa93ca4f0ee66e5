"""The install command in error messages follows the host's origin and installer."""

import json
from importlib.metadata import Distribution
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from cronstable import __version__
from cronstable.plugin.install_command import format_install_command, merge_install_commands

WHEEL = f"cronstable_kv-{__version__}-py3-none-any.whl"
FALLBACK = f"dist/{WHEEL} ('make dist' in a checkout builds that file)"


@pytest.mark.parametrize(
    ("origin", "source"),
    [
        ({"url": "file://TMP/my%20tree", "dir_info": {}}, "'TMP/my tree/plugins/cronstable-kv'"),
        ({"url": "file://TMP/cronstable.whl", "archive_info": {}}, f"TMP/{WHEEL}"),
        (
            {"url": "https://git.example/c.git", "vcs_info": {"vcs": "git", "commit_id": "abc"}},
            "'git+https://git.example/c.git@abc#subdirectory=plugins/cronstable-kv'",
        ),
        ({"url": "file://TMP/deleted", "dir_info": {}}, FALLBACK),
        ({"url": "https://files.example/cronstable.whl", "archive_info": {}}, FALLBACK),
        ({}, FALLBACK),
        (None, FALLBACK),
    ],
)
def test_the_plugin_comes_from_the_same_place_as_the_host(tmp_path, origin, source):
    (tmp_path / "my tree" / "plugins").mkdir(parents=True)
    (tmp_path / "direct_url.json").write_text(json.dumps(origin).replace("TMP", str(tmp_path)))
    command = format_install_command("cronstable-kv", Distribution.at(tmp_path), "/env/bin/python")
    assert command == f"/env/bin/python -m pip install {source}".replace("TMP", str(tmp_path))


@pytest.mark.parametrize(
    ("file", "text", "installer"),
    [("INSTALLER", "uv", "uv pip install --python {}"), ("pipx_metadata.json", "{}", "pipx inject cronstable")],
)
def test_environments_without_pip_get_their_own_installer(tmp_path, file, text, installer):
    (tmp_path / "bin").mkdir()
    (tmp_path / file).write_text(text)
    python = str(tmp_path / "bin" / "python")
    command = format_install_command("cronstable-kv", Distribution.at(tmp_path), python)
    assert command == f"{installer.format(python)} {FALLBACK}"


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ("PLUGINS=\nEXTRAS=\n", "-t cronstable . --build-arg 'PLUGINS=kv flow'"),
        ("PLUGINS=\nEXTRAS=\nBUILD=-t other -f Other\n", "-t other -f Other . --build-arg 'PLUGINS=kv flow'"),
        (
            "PLUGINS=fs, logs\nEXTRAS=sentry,otel\n",
            "-t cronstable . --build-arg EXTRAS=sentry,otel --build-arg 'PLUGINS=fs logs kv flow'",
        ),
    ],
)
def test_an_image_is_built_again_with_its_arguments_and_the_missing_plugins(tmp_path, arguments, options):
    (tmp_path / "bin").mkdir()
    (tmp_path / "image-arguments").write_text(arguments)
    commands = [format_install_command(f"cronstable-{name}", None, f"{tmp_path}/bin/python") for name in ("kv", "flow")]
    assert merge_install_commands(commands) == f"docker build {options}"


def test_make_install_is_repeated_with_its_prefix_and_plugins(tmp_path):
    environment = tmp_path / "lib/cronstable-versions/install-x"
    for name, url in [("fs", "file:///src/plugins/cronstable-fs"), ("own", "file:///cronstable-own")]:
        record = environment / f"lib/python3/site-packages/cronstable_{name}-1.dist-info/direct_url.json"
        record.parent.mkdir(parents=True)
        record.write_text(json.dumps({"url": url}))
    commands = [
        format_install_command(f"cronstable-{name}", None, f"{environment}/bin/python") for name in ("kv", "flow")
    ]
    assert merge_install_commands(commands).endswith(f"make install PREFIX={tmp_path} 'PLUGINS=fs kv flow'")


@pytest.mark.parametrize(
    ("owner", "sudo", "start"),
    [(0, "/usr/bin/sudo", "sudo make "), (0, None, "make "), (1000, "/usr/bin/sudo", "make ")],
)
def test_sudo_is_advised_only_if_root_owns_the_environment_and_sudo_exists(tmp_path, owner, sudo, start):
    python = tmp_path / "cronstable-versions/install-x/bin/python"
    with (
        patch.object(Path, "stat", return_value=Mock(st_uid=owner, st_mode=0)),
        patch("shutil.which", return_value=sudo),
    ):
        command = format_install_command("cronstable-kv", None, str(python))
    assert command.startswith(start)
