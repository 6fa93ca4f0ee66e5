"""The example alerts and the Grafana dashboard query only metrics that exist."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from cronstable_daemon.builtin.web.documents.metric_families import JOB_FAMILIES, NODE_FAMILIES

NAME = re.compile(r"cronstable_\w+")
SELECTOR = re.compile(r"(cronstable_\w+)\{([^}]*)\}")
GROUPED = re.compile(r"\bby \(([^)]*)\)")
SCRAPE_LABELS = {"instance", "job", "le", "cluster", "namespace", "service"}
"""Labels that Prometheus adds."""


def list_series() -> dict[str, set[str]]:
    """Return the labels of each series name."""
    found: dict[str, set[str]] = {}
    for family in (*JOB_FAMILIES, *NODE_FAMILIES):
        suffixes = ("_bucket", "_sum", "_count") if family.kind == "histogram" else ("",)
        found |= {family.query_name + suffix: set(family.labels) for suffix in suffixes}
    return found


def load_rules(repo: Path) -> list[dict[str, Any]]:
    document = yaml.safe_load((repo / "example/monitoring/rules.yaml").read_text("utf-8"))
    return [rule for group in document["groups"] for rule in group["rules"]]


def load_queries(repo: Path) -> list[str]:
    dashboard = json.loads((repo / "example/monitoring/dashboard.json").read_text("utf-8"))
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    queries += [found["query"] for found in dashboard["templating"]["list"] if found["type"] == "query"]
    return [*(rule["expr"] for rule in load_rules(repo)), *queries]


def test_queries_use_only_exported_metrics_and_labels(repo: Path) -> None:
    exported = list_series()
    queries = load_queries(repo)
    assert len(queries) > 30
    for text in queries:
        used = set(NAME.findall(text))
        assert used <= set(exported), text
        labels = {label for name in used for label in exported[name]} | SCRAPE_LABELS
        for name, selected in SELECTOR.findall(text):
            assert set(re.findall(r"(\w+)\s*(?:=~|!~|!=|=)", selected)) <= exported[name], text
        for grouped in GROUPED.findall(text):
            assert {label.strip() for label in grouped.split(",")} <= labels, text


def run_promtool(verb, path):
    if (promtool := shutil.which("promtool")) is None:
        pytest.skip("promtool is not installed: apt-get install prometheus")
    done = subprocess.run([promtool, verb, "rules", str(path)], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_promtool_accepts_the_alert_rules(repo: Path) -> None:
    said = run_promtool("check", repo / "example/monitoring/rules.yaml")
    assert f"SUCCESS: {len(load_rules(repo))} rules found" in said


def test_the_alert_rules_pass_their_tests(repo: Path) -> None:
    assert "SUCCESS" in run_promtool("test", repo / "example/monitoring/rules_test.yaml")


def test_no_query_mixes_two_clusters(repo: Path) -> None:
    for text in load_queries(repo):
        for grouped in re.findall(r"\b(?:sum|max|min|count|avg)\b\s*(?:by \(([^)]*)\))?", text):
            assert grouped.startswith("cluster, namespace, service, job"), text


def test_the_table_shows_the_newest_run_of_each_cluster(repo: Path, tmp_path: Path) -> None:
    runs = [("live", "a", 200, 0, 1), ("live", "b", 100, 1, 9), ("test", "c", 300, 1, 4)]
    names = ("timestamp_seconds", "success", "duration_seconds")
    series = [
        {"series": f'cronstable_job_last_run_{name}{{job_name="j",cluster="{at}",instance="{node}"}}', "values": str(n)}
        for at, node, *values in runs
        for name, n in zip(names, values, strict=True)
    ]
    queries = [text.replace("$job", ".*") for text in load_queries(repo) if "last_run" in text and "$job" in text][:2]
    checks = [
        {"expr": text, "exp_samples": [{"labels": f'{{job_name="j",cluster="{at}"}}', "value": n} for at, n in wanted]}
        for text, wanted in zip(queries, ([("live", 0), ("test", 1)], [("live", 1), ("test", 4)]), strict=True)
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"tests": [test]}))
    assert "SUCCESS" in run_promtool("test", tmp_path / "test.yaml")


def test_every_alert_has_a_severity_a_summary_and_a_description(repo: Path) -> None:
    found = load_rules(repo)
    assert len({rule["alert"] for rule in found}) == len(found)
    for rule in found:
        assert rule["labels"]["severity"] in ("page", "ticket"), rule["alert"]
        assert set(rule["annotations"]) == {"summary", "description"}, rule["alert"]


def test_the_documented_probes_name_existing_example_rules(repo: Path) -> None:
    named = set(re.findall(r"`(Cronstable\w+)`", (repo / "docs/reference/metrics.md").read_text("utf-8")))
    assert len(named) == 15
    assert named <= {rule["alert"] for rule in load_rules(repo)}


@pytest.mark.parametrize("alert", ["CronstableNoLeader", "CronstableNoQuorum", "CronstableOneFailureLeft"])
def test_leader_alerts_apply_only_to_clusters_that_elect(repo: Path, alert: str) -> None:
    """The transition counter exists only on nodes that elect a leader."""
    expression = next(rule["expr"] for rule in load_rules(repo) if rule["alert"] == alert)
    assert re.search(r"(\band\b|^count by)[^\n]*cronstable_cluster_leader_transitions_total", expression)


def test_panels_have_unique_ids_and_fit_the_grid_without_overlap(repo: Path) -> None:
    panels = json.loads((repo / "example/monitoring/dashboard.json").read_text("utf-8"))["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    assert all(panel["gridPos"]["x"] + panel["gridPos"]["w"] <= 24 for panel in panels)
    cells = [
        (x, y)
        for panel in panels
        for x in range(panel["gridPos"]["x"], panel["gridPos"]["x"] + panel["gridPos"]["w"])
        for y in range(panel["gridPos"]["y"], panel["gridPos"]["y"] + panel["gridPos"]["h"])
    ]
    assert len(cells) == len(set(cells))


@pytest.mark.parametrize("family", [*JOB_FAMILIES, *NODE_FAMILIES], ids=lambda family: family.name)
def test_every_metric_is_documented(family: Any, repo: Path) -> None:
    page = (repo / "docs/reference/metrics.md").read_text("utf-8")
    rows = [line for line in page.splitlines() if f"`{family.query_name}`" in line]
    assert any(family.description in line and ", ".join(family.labels) in line for line in rows), "run: make docs"
