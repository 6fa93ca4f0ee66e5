"""Checks that the committed files work on any machine."""

import re
import subprocess
from pathlib import Path

import pytest


def list_tracked_files(repo: Path) -> list[Path]:
    listing = subprocess.run(["git", "ls-files", "-z"], cwd=repo, capture_output=True, check=False)
    if listing.returncode == 0:
        names = [name for name in listing.stdout.decode().split("\0") if name]
        return [repo / name for name in names if (repo / name).is_file()]
    # A source archive has no git index, so use all files except build products.
    caches = {".hypothesis", ".mypy_cache", ".pytest_cache", ".ruff_cache", ".import_linter_cache", "__pycache__"}
    hidden = caches | {".venv", ".demo", "build", "dist", "node_modules"}
    return [p for p in repo.rglob("*") if p.is_file() and not hidden & set(p.relative_to(repo).parts)]


@pytest.mark.parametrize(
    ("pattern", "why"),
    [
        (r"(?i)\bpypi\.o[r]g|python[h]osted|--(extra-)?index[-]url|--trusted[-]host", "names a package index"),
        (r"(?<![\w.])/(wor[k]|roo[t])/|\.\./share[d]", "points outside the checkout"),
    ],
)
def test_no_file_ties_the_repository_to_one_machine(repo: Path, pattern: str, why: str) -> None:
    wrong = []
    for path in list_tracked_files(repo):
        if path != Path(__file__) and path.suffix not in (".png", ".woff2", ".gif"):
            text = path.read_text(encoding="utf-8", errors="replace")
            wrong += [f"{path.relative_to(repo)}: {why}: {m.group()}" for m in re.finditer(pattern, text)]
    assert wrong == []


def test_no_lock_file_is_kept(repo: Path) -> None:
    names = re.compile(r"(.*\.lock|.*-lock\.(json|ya?ml)|pip\.conf|constraints.*\.txt)")
    assert [str(path.relative_to(repo)) for path in list_tracked_files(repo) if names.fullmatch(path.name)] == []
