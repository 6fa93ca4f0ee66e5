"""Validates the configurations in ``example/etcd``."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml
from cronstable_etcd.settings import EtcdSettings, StateSettings

from cronstable.config import format_findings, load
from cronstable.plugin.manager import load_plugins

REPO = Path(__file__).parents[2]
EXAMPLE = REPO / "example" / "etcd"


def loaded(path: Path, environ: Mapping[str, str]) -> Any:
    result = load(str(path), plugins=load_plugins(os.environ), environ=environ, hostname="host", now=0)
    assert not result.findings, format_findings(result.findings)
    assert result.config is not None
    return result.config


def test_the_sample_nodes_are_one_cluster_with_one_job_of_each_policy() -> None:
    configs = [loaded(EXAMPLE / f"node-{name}.yaml", {}) for name in "ab"]
    assert {config.cluster.node_name for config in configs} == {"node-a", "node-b"}
    assert len({config.job_set_id for config in configs}) == 1
    assert {config.cluster.settings for config in configs} == {EtcdSettings()}
    assert {config.state.settings for config in configs} == {StateSettings()}
    assert len({job.options.cluster_policy for job in configs[0].jobs}) == 3


def test_the_compose_file_starts_the_sample_nodes_from_files_that_exist() -> None:
    compose = yaml.safe_load((EXAMPLE / "docker-compose.yml").read_text())
    services = compose["services"]
    assert set(services) == {"etcd", "cronstable-a", "cronstable-b"}
    for name in ("cronstable-a", "cronstable-b"):
        service = services[name]
        config = EXAMPLE / Path(service["command"][1]).relative_to("/etc/cronstable")
        found = loaded(config, service["environment"])
        assert found.cluster.settings.endpoints == found.state.settings.endpoints == ("http://etcd:2379",)
        assert (EXAMPLE / service["build"]["context"] / service["build"]["dockerfile"]).is_file()
