"""Joins the nodes' plans, and compares their risks with the confirmation on the command line."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator, Mapping
from typing import Any

from ansible.errors import AnsibleError
from ansible.plugins.lookup import LookupBase
from ansible.utils.vars import load_extra_vars

CONFIRM = "cronstable_confirm"
ALWAYS_GUARDED = "imported:"
"""Begins the words of the risks that need a confirmation even with ``cronstable_guard: false``."""
NEW_CODE = "code:"
"""Begins the words of the risks that need a confirmation only with ``cronstable_guard: true``."""


class History:
    """The git history of the user's folder. ``head`` is empty unless git tracks a file in it."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self.head = (self._ask("ls-files") and self._ask("rev-parse", "--verify", "HEAD")) or ""

    def _ask(self, *arguments: str) -> str | None:
        if not shutil.which("git"):
            return None
        command = ["git", "-C", self._folder, *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False)
        return None if done.returncode else done.stdout.strip()

    def has_edits(self) -> bool:
        return bool(self._ask("status", "--porcelain", "."))

    def list_risks(self, deployed: str) -> Iterator[tuple[str, str]]:
        if not deployed or (self.head and self._ask("merge-base", "--is-ancestor", "--", deployed, "HEAD") is not None):
            return
        remedy = "Pull or merge it first."
        if not self.head:
            remedy = f"Deploy from a clone; `git -C {self._folder} log .` must work."
        elif self._ask("rev-parse", "--is-shallow-repository") == "true":
            remedy = "This clone is shallow; run `git fetch --unshallow`."
        text = f"Your site's history lacks the deployed commit {deployed[:8]}, so this may undo newer edits."
        yield f"history:{deployed[:8]}", f"{text} {remedy}"


def needs_confirmation(word: str, *, guard: bool | None) -> bool:
    """``guard`` is None if the site does not set ``cronstable_guard``."""
    if guard is None:
        return not word.startswith(NEW_CODE)
    return guard or word.startswith(ALWAYS_GUARDED)


def review(
    plans: Mapping[str, Any], history: History, confirmed: list[str], *, guard: bool | None
) -> dict[str, object]:
    """Return the ``lines`` of the whole plan, which end with the risks. Nodes with the same lines share them."""
    reports: dict[tuple[str, ...], list[str]] = {}
    risks: dict[tuple[str, str], list[str]] = {}
    for node, plan in plans.items():
        if plan.get("report"):
            reports.setdefault(tuple(plan["report"]), []).append(node)
        for risk in (*plan.get("risks", {}).items(), *history.list_risks(plan.get("commit", ""))):
            risks.setdefault(risk, []).append(node)
    lines = [line for report, nodes in reports.items() for line in (f"On {', '.join(nodes)}:", *report)]
    is_guarded = guard is not False
    if is_guarded and not history.head:
        lines.append("Keep your site in git. Without a commit, the guard cannot notice an older copy of it.")
    elif is_guarded and history.has_edits():
        lines.append("Commit and push your edits. Until you deploy that commit, the guard does not protect them.")
    words = sorted({word for word, _ in risks if needs_confirmation(word, guard=guard)})
    for (word, text), nodes in risks.items():
        label = "Confirmed" if word in confirmed else "NOT CONFIRMED" if word in words else "WARNING"
        lines.append(f"{label} ({', '.join(nodes)}): {text}")
    is_refused = not set(words).issubset(confirmed)
    if is_refused:
        lines.append(f"No daemon was changed. If you mean all of this, add: -e {CONFIRM}={','.join(words)}")
    return {"lines": lines, "is_refused": is_refused, "commit": history.head}


class LookupModule(LookupBase):  # type: ignore[misc]  # Ansible has no types
    """``lookup('cronstable_review', folder, ...)`` gives ``lines``, ``is_refused`` and the site's ``commit``."""

    def run(
        self, terms: list[str], variables: Mapping[str, object], *, plans: Mapping[str, Any], guard: bool | None
    ) -> list[dict[str, object]]:
        options = load_extra_vars(self._loader)
        if CONFIRM in variables and CONFIRM not in options:
            raise AnsibleError(f"{CONFIRM} is for one deployment; remove it from your files, and give it with -e")
        given = options.get(CONFIRM, "")
        confirmed = [str(word).strip() for word in (given if isinstance(given, list) else str(given).split(","))]
        return [review(plans, History(terms[0]), confirmed, guard=guard)]
