"""The examples and the starter files validate without an advisory, in any time zone, and keep both streams."""

from pathlib import Path

import pytest
import yaml

from cronstable.config import format_findings, load
from cronstable.model.job import reads_stdout
from cronstable_daemon.cli.init import write_starter
from tests.daemons import get_plugins

EXAMPLES = Path(__file__).parents[2] / "example"
OTHER_FORMATS = ("application", "kubernetes", "monitoring")
FILES = [path for path in EXAMPLES.glob("*/*.yaml") if path.parent.name not in OTHER_FORMATS]


@pytest.fixture(params=["UTC", "Europe/Berlin"])
def validate(request):
    def validate(path, **environ):
        result = load(str(path), plugins=get_plugins(), environ={"TZ": request.param, **environ}, hostname="h", now=0)
        assert all(reads_stdout(job.options) and job.options.capture_stderr for job in result.config.jobs), path
        return format_findings(each for each in result.findings if each.severity != "note")

    return validate


def test_the_configuration_files_of_the_examples(validate):
    nodes = [path for path in FILES if path.name != "jobs.yaml"]  # The nodes include their jobs.
    assert len(nodes) > 10
    for path in nodes:
        peers = yaml.safe_load(path.read_text()).get("cluster", {}).get("peers", [{"host": "a:1"}])
        assert validate(path, CRONSTABLE_NODE=peers[0]["host"].partition(":")[0]) == ""


@pytest.mark.parametrize("name", ["deployment", "statefulset"])
def test_the_config_maps_of_the_examples(validate, tmp_path, name):
    manifests = yaml.safe_load_all((EXAMPLES / "kubernetes" / f"{name}.yaml").read_text())
    (files,) = [manifest["data"] for manifest in manifests if manifest["kind"] == "ConfigMap"]
    for file, text in files.items():
        (tmp_path / file).write_text(text)
    assert validate(tmp_path, POD_NAME="cronstable-0") == ""


@pytest.mark.parametrize("port", [8080, None])
@pytest.mark.parametrize("has_store", [True, False])
def test_the_files_of_init(validate, tmp_path, port, has_store):
    path = write_starter(str(tmp_path), port, has_store=has_store, has_logs=has_store)
    assert validate(path) == ""
