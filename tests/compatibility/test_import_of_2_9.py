"""The file that ``import crontab --all`` of 2.9 has printed still has its jobs, and its commands still work.

``release_2_9/from_cron.py`` recorded it. Never edit ``data/``.
"""

import json
import re
import sys
from pathlib import Path

import pytest

from tests.compatibility.release_2_9.from_cron import ROOT, load_jobs, read_files, run_commands, write_files

DATA = Path(__file__).with_name("release_2_9") / "data"
RELEASED = json.loads((DATA / "from-cron.json").read_bytes())
CRONTABS = RELEASED["crontabs"]

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="the commands need the sed and sha256sum of Linux")


@pytest.fixture
def file(tmp_path):
    """The printed file, for a server whose files are in ``tmp_path``."""
    write_files(tmp_path, CRONTABS)
    text = (DATA / "from-cron.yaml").read_text(encoding="utf-8")
    write_files(tmp_path, {"from-cron.yaml": text.replace(ROOT, str(tmp_path))})
    return tmp_path / "from-cron.yaml"


def test_the_file_has_the_same_jobs():
    assert load_jobs(DATA / "from-cron.yaml") == RELEASED["jobs"]


@on_linux
def test_the_imported_lines_leave_cron_once_and_all_come_back(file, tmp_path):
    for _ in range(2):
        assert run_commands(file, "leave") == 0
        assert read_files(tmp_path, CRONTABS) == RELEASED["left"]
    active = re.findall(r"(?m)^[\d*@].* (\S+ \S+ \S+)$", "".join(read_files(tmp_path, CRONTABS).values()))
    assert active == ["--report /etc/cron.daily; }", "> /srv/dump-$(date +%F)"]
    assert run_commands(file, "return") == 0
    assert read_files(tmp_path, CRONTABS) == CRONTABS


@on_linux
def test_no_line_leaves_after_an_edit_of_the_last_crontab(file, tmp_path):
    edited = CRONTABS | {"etc/cron.d/shop": "@daily root /srv/new\n" + CRONTABS["etc/cron.d/shop"]}
    write_files(tmp_path, edited)
    assert run_commands(file, "leave") == 1
    assert read_files(tmp_path, CRONTABS) == edited
