"""Checks that run in the page, and a cluster for mocked responses."""

from pathlib import Path
from typing import Any

from playwright.sync_api import Page

AXE = Path(__file__).parents[2] / "node_modules/axe-core/axe.min.js"
SERIOUS = """async () => (await axe.run({ resultTypes: ["violations"] })).violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .map(({ id, nodes }) => `${id}: ${nodes[0].html}`)"""
OVERFLOWING = """() => [...document.querySelectorAll("html, .lead, .tabs, .tablist, .panel, .card, .row > *")]
    .filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.className || box.tagName)"""
CHECKS = Path(__file__).with_name("checks.js").read_text("utf-8")
PEER = {
    "host": "node-b:8443",
    "status": "agreed",
    "node_name": "node-b",
    "job_set_id": "v1:" + "a" * 64,
    "last_seen": "2026-01-01T00:00:00+00:00",
    "last_error": None,
    "mismatch_streak": 0,
}
CLUSTER = {
    "enabled": True,
    "backend": "gossip",
    "node_name": "node-a",
    "job_set_id": "v1:" + "a" * 64,
    "cluster_size": 3,
    "quorum": 2,
    "elect_leader": True,
    "distribution": "single-leader",
    "conflict": False,
    "conflict_names": [],
    "size_conflict": False,
    "conflicting_sizes": [],
    "policy_conflict": False,
    "conflicting_policies": [],
    "candidates_truncated": 0,
    "quorate": True,
    "leader": "node-b",
    "is_leader": False,
    "peers": [
        PEER,
        {
            **PEER,
            "host": "node-c:8443",
            "node_name": "node-c",
            "status": "unreachable",
            "last_error": "connection refused",
        },
    ],
}


def injected(page: Page) -> Any:
    return page.evaluate(
        "[window.pwned ?? null, document.querySelectorAll('img, iframe, object, script:not([src])').length]"
    )
