"""Which of the daemon's variables a job of another user gets."""

import json
import os

import pytest

from cronstable.config import format_findings
from cronstable_daemon.engine.runs.prepare import select_inherited
from tests.daemons import get_plugins

OTHER = os.geteuid() + 4711
ENVIRON = {
    "TZ": "UTC",
    "DIR": "/backup",
    "UNNAMED": "x",
    "HOME": "/home/daemon",
    "PATH": "/opt/bin",
    "SSH_AUTH_SOCK": "/run/agent",
    "DB_PASSWORD": "sesame",
    "DATABASE": "postgres://app:sesame@db/shop",
    "PAGER_ID": "k7Qx91zz",
}
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root to give a file away")


def page(url):
    return {"alert": {"report": {"webhook": {"url": url}}}}


@pytest.fixture
def plugins():
    return get_plugins()


@pytest.fixture
def inherit(load_files):
    def load(files):
        """Return the daemon's variables that the first job gets, and the advisories about the others."""
        result = load_files(files, path=".", environ=ENVIRON)
        assert result.config is not None, format_findings(result.findings)
        inherited = select_inherited(result.config.jobs[0].options, ENVIRON)
        told = [each.message for each in result.findings if "does not get" in each.message]
        return {name for name, _ in inherited.items() & ENVIRON.items()}, " ".join(told)

    return load


def write_job(command, **keys):
    return json.dumps({"jobs": [{"name": "a", "schedule": "@daily", "command": command, "user": OTHER, **keys}]})


@pytest.mark.parametrize(
    ("command", "keys", "passed", "withheld"),
    [
        ("date", {}, {"TZ"}, ""),
        ("find $DIR/ -delete", {}, {"TZ", "DIR"}, ""),
        (["sh", "-c", "ls ${DIR:-/tmp}"], {}, {"TZ", "DIR"}, ""),
        ("echo '$DIR' $UNSET", {}, {"TZ"}, ""),
        ("echo $HOME $PATH $SSH_AUTH_SOCK", {}, {"TZ"}, ""),
        ("dump $DB_PASSWORD $DIR", {}, {"TZ", "DIR"}, "DB_PASSWORD"),
        ("psql $DATABASE", {}, {"TZ"}, "DATABASE"),
        ("dump $DB_PASSWORD", {"environment": [{"key": "DB_PASSWORD", "value": "own"}]}, {"TZ"}, ""),
        ("dump $DB_PASSWORD $DIR", {"inheritEnvironment": False}, set(), ""),
        ("ls $DIR", {"importedFrom": {"host": "web1", "crontab": "/var/spool/cron/ann"}}, {"TZ"}, "DIR"),
    ],
)
def test_it_gets_the_zone_and_what_its_command_names(inherit, command, keys, passed, withheld):
    found, told = inherit({"a.yaml": write_job(command, **keys)})
    assert (found, bool(told)) == (passed, bool(withheld))
    assert withheld in told
    assert "sesame" not in told


@pytest.mark.parametrize(
    ("keys", "is_secret"),
    [
        (page({"fromEnvVar": "PAGER_ID"}), True),
        (page({"value": "https://pager.test/hooks/${PAGER_ID}"}), True),
        ({"environment": [{"key": "API_TOKEN", "value": "${PAGER_ID}"}]}, True),
        ({"environment": [{"key": "TEAM", "value": "${PAGER_ID}"}]}, False),
        ({"description": "pages ${PAGER_ID}"}, False),
    ],
)
def test_a_secret_of_another_file_is_withheld(inherit, keys, is_secret):
    found, told = inherit({"a.yaml": write_job("echo $PAGER_ID"), "b.yaml": write_job("true", name="b", **keys)})
    assert ("PAGER_ID" not in found, "PAGER_ID" in told) == (is_secret, is_secret)


@pytest.mark.parametrize(
    ("change", "is_trusted"),
    [
        (lambda file, link: None, True),
        (lambda file, link: file.chmod(0o666), False),
        pytest.param(lambda file, link: os.chown(file, OTHER, 0), False, marks=as_root),
        pytest.param(lambda file, link: os.lchown(link, OTHER, 0), False, marks=as_root),
    ],
)
def test_the_crontab_of_an_ordinary_user_names_nothing(inherit, tmp_path, change, is_trusted):
    (file := tmp_path / "_lines").write_text("@daily ls $DIR\n")
    file.chmod(0o644)
    (link := tmp_path / "ann.crontab").symlink_to(file.name)
    change(file, link)
    found, told = inherit({"s.yaml": f"sharedDefaults: {{user: {OTHER}}}"})
    assert ("DIR" in found, "DIR" not in told) == (is_trusted, is_trusted)
