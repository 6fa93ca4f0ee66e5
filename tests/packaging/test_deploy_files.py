"""``packaging/deploy-files``, with a stand-in for the validation that refuses a file named ``bad``."""

import os
import subprocess

import pytest

from tests.packaging.pages import REPO


@pytest.fixture
def deploy(tmp_path):
    (tmp_path / "etc/node").mkdir(parents=True)
    (tmp_path / "cronstable").write_text('#!/bin/sh\n[ ! -e "$3/bad" ]\n')
    (tmp_path / "cronstable").chmod(0o755)

    def deploy(name, files):
        site = tmp_path / name
        site.mkdir()
        for path, text in files.items():
            (site / path).parent.mkdir(exist_ok=True)
            (site / path).write_text(text)
            (site / path).chmod(0o777 if text.startswith("#!") else 0o666)
        command = [REPO / "packaging/deploy-files", site, tmp_path / "etc/node"]
        env = {"PATH": f"{tmp_path}:{os.defpath}"}
        return subprocess.run(command, env=env, capture_output=True, text=True, check=False)

    return deploy


def list_modes(folder):
    return {str(path.relative_to(folder)): path.stat().st_mode & 0o777 for path in folder.rglob("*") if path.is_file()}


def test_only_the_files_that_have_left_the_site_are_removed(deploy, tmp_path):
    kept = {"bin/report": "#!/bin/sh", "secrets/token": "t", "ann.yaml": "defaults:\n  importedFrom:\n"}
    deploy("first", {**kept, "old job.yaml": "", "secrets/-old*": ""})
    (tmp_path / "etc/node/secrets/own").touch(0o400)
    done = deploy("second", kept)
    modes = {"bin/report": 0o750, "secrets/token": 0o640, "ann.yaml": 0o600, "secrets/own": 0o400}
    assert list_modes(tmp_path / "etc/node") == modes
    assert done.stdout.splitlines() == [
        "removed: old job.yaml",
        "removed: secrets/-old*",
        "kept, although your site lacks it: secrets/own",
    ]


@pytest.mark.parametrize("files", [{"bad": ""}, {}], ids=["invalid", "empty"])
def test_a_refused_site_changes_nothing(deploy, tmp_path, files):
    deploy("first", {"jobs.yaml": ""})
    assert deploy("second", files).returncode == 1
    assert list_modes(tmp_path / "etc").keys() == {"node/jobs.yaml", "node.list"}
    assert deploy("third", {"new.yaml": ""}).stdout == "removed: jobs.yaml\n"
