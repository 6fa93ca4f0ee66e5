"""Checks that run in the page, and a cluster for mocked responses."""

from pathlib import Path
from typing import Any

from playwright.sync_api import Page

AXE = Path(__file__).parents[2] / "node_modules/axe-core/axe.min.js"
VIOLATIONS = """async (part) => {
    const wanted = axe.getRules().filter(({ tags }) => !tags.some((tag) => /^(wcag2aaa|deprecated)$/.test(tag)));
    const rules = Object.fromEntries(wanted.map(({ ruleId }) => [ruleId, { enabled: true }]));
    const { violations } = await axe.run(part ?? document, { rules, resultTypes: ["violations"], preload: false });
    return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`);
}"""
"""Applies axe's rules up to level AA, and its best practices and experimental rules, to a selector or the page."""
OVERFLOWING = """() => [...document.querySelectorAll("html, .lead, .tabs, .tablist, .panel, .card, .row > *")]
    .filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.className || box.tagName)"""
UNREADABLE = """(selector) => [...document.querySelectorAll(selector)].filter((box) => {
    const { left, right, top, bottom } = box.getBoundingClientRect();
    const isSeen = (y) => box.contains(document.elementFromPoint((left + right) / 2, y));
    const isCut = box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1;
    return isCut || !isSeen(top + 2) || !isSeen(bottom - 2);
}).map((box) => box.textContent)"""
"""Returns the texts of a selector's elements that are hidden, cut, covered or off the screen."""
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
RUN = {"running": 0, "enabled": True, "scheduled_in": 60.0}
LAST = {"outcome": "failure", "finished_at": "2026-01-01T00:00:00+00:00", "duration": 2.0, "exit_code": 1}
NODE = {
    "host": "h",
    "self": False,
    "status": "agreed",
    "as_of": "2026-01-01T00:00:00+00:00",
    "truncated": False,
    "node_stats": None,
}
FLEET = {
    "enabled": True,
    "backend": "gossip",
    "node_name": "node-a",
    "distribution": "single-leader",
    "elect_leader": True,
    "interval": 30.0,
    "nodes": [
        {**NODE, "node_name": "node-a", "self": True, "status": "self", "jobs": {"bad": {**RUN, "last": None}}},
        {
            **NODE,
            "node_name": "node-b",
            "jobs": {"bad": {**RUN, "last": LAST}, "only-b": {**RUN, "running": 1, "last": None}},
        },
        {**NODE, "node_name": None, "host": "node-c:8443", "status": "unreachable", "as_of": None, "jobs": None},
    ],
}


def injected(page: Page) -> Any:
    return page.evaluate(
        "[window.pwned ?? null, document.querySelectorAll('img, iframe, object, script:not([src])').length]"
    )
