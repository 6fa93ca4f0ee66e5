"""Every link in a page leads somewhere, and so does every page that a message, a docstring or a comment names."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

REPO = Path(__file__).parents[2]
PRODUCT = ("cronstable", "cronstable_daemon", "plugins/*/src", "packaging", "example", "benchmarks")
TESTS = ("tests", "plugins/*/tests")
PAGE_NAME = r"(?<![\w/.*-])[\w./-]+\.md\b(?:#[\w-]+)?"


def list_files(*folders: str, pattern: str = "*") -> Iterator[Path]:
    for root in (root for folder in folders for root in REPO.glob(folder)):
        for path in root.rglob(pattern):
            if path.is_file() and not any(
                part.startswith((".", "__pycache__")) for part in path.relative_to(root).parts
            ):
                yield path


PAGES = sorted(
    [*REPO.glob("*.md"), *REPO.glob("plugins/*/*.md"), *list_files("docs", *PRODUCT, *TESTS, pattern="*.md")]
)


def find_anchors(text: str) -> set[str]:
    """Return the link anchors of a page's headings."""
    heads = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^a-z0-9 _-]", "", head.lower()).replace(" ", "-") for head in heads}


def leads_somewhere(folder: Path, target: str) -> bool:
    name, _, anchor = target.partition("#")
    file = folder / name
    return file.exists() and (not anchor or anchor in find_anchors(file.read_text(encoding="utf-8")))


def find_unknown_names(path: Path, pattern: str) -> list[str]:
    """Return the paths in a file that start in none of its folders. A package's README is not the repository's."""
    folders = [folder for folder in path.parents if folder.is_relative_to(REPO)]
    inner = folders[:-1] or folders
    return [
        f"{path.relative_to(REPO)}: {name}"
        for name in re.findall(pattern, path.read_text(encoding="utf-8", errors="replace"))
        if not any(leads_somewhere(folder, name) for folder in (inner if name == "README.md" else folders))
    ]


@pytest.mark.parametrize("path", [pytest.param(path, id=str(path.relative_to(REPO))) for path in PAGES])
def test_no_link_is_broken(path: Path) -> None:
    text = re.sub(r"```.*?```", "", path.read_text(encoding="utf-8"), flags=re.DOTALL)
    targets = [target for target in re.findall(r"\]\(([^)\s]+)\)", text) if "://" not in target]
    targets = [path.name + target if target.startswith("#") else target for target in targets]
    assert [target for target in targets if not leads_somewhere(path.parent, target)] == []


def test_the_pages_that_the_product_names_exist() -> None:
    files = [REPO / "Makefile", REPO / "Dockerfile", *(path for path in list_files(*PRODUCT) if path.suffix != ".md")]
    assert [name for path in files for name in find_unknown_names(path, PAGE_NAME)] == []


def test_the_parts_of_the_manual_that_any_file_names_exist() -> None:
    files = [*PAGES, *list_files(*PRODUCT), *list_files(*TESTS, pattern="*.py")]
    # A state directory has a folder docs/ too, so only pages and folders count.
    pattern = r"(?<![\w/.-])docs/[a-z/-]+(?:\.md\b|/(?![\w*{-]))"
    assert [name for path in files for name in find_unknown_names(path, pattern)] == []


def test_the_source_files_that_the_pages_name_exist() -> None:
    pages = [path for path in PAGES if path.name in ("README.md", "DESIGN.md") or path.parent.name == "reference"]
    files = [path.as_posix() for path in list_files(*PRODUCT, *TESTS, "docs")]
    missing = [
        f"{path.relative_to(REPO)}: {name}"
        for path in pages
        for name in re.findall(r"`([a-z_0-9-]+/[a-z_0-9/-]+\.(?:py|yaml))`", path.read_text(encoding="utf-8"))
        if not any(file.endswith(f"/{name}") for file in files)
    ]
    assert missing == []
