"""The pages that ``make site`` passes to the generator."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from docs.stage_site import main, stage

REPO = Path(__file__).parents[2]


@pytest.fixture
def stage_page(tmp_path):
    if not shutil.which("git"):
        pytest.skip("git is not installed: apt-get install git")
    (root := tmp_path / "repo").joinpath("example").mkdir(parents=True)
    (root / "example/job.py").write_text("calls[0](argument)\n")
    subprocess.run("git init -q && git add .", shell=True, cwd=root, check=True)
    (root / "example/password").write_text("sesame")

    def run(text):
        (root / "README.md").write_text(text)
        stage(root, root / "README.md", pages := tmp_path / "pages")
        return {str(page.relative_to(pages)): page.read_text() for page in pages.rglob("*.md")}

    return run


def test_a_linked_folder_and_its_tracked_files_become_pages(stage_page):
    pages = stage_page("[a](example/) [b](https://example.org/b) [c](README.md#c) `[d](d)`")
    assert pages["README.md"] == "[a](example/README.md) [b](https://example.org/b) [c](README.md#c) `[d](d)`"
    assert "](job.py.md)" in pages["example/README.md"]
    assert "```py\ncalls[0](argument)\n" in pages["example/job.py.md"]
    assert "sesame" not in str(pages)


def test_a_pipe_in_code_loses_its_backslash_only_in_a_table(stage_page):
    assert stage_page("| `a\\|b` | c\\|d |\n\n`e\\|f`") == {"README.md": "| `a|b` | c\\|d |\n\n`e\\|f`"}


@pytest.mark.parametrize("target", ["missing.md", "example/missing.py", ".."])
def test_a_broken_link_is_named(stage_page, target):
    with pytest.raises(SystemExit, match=f"README.md: the link to {target} is broken"):
        stage_page(f"[a]({target})")


def test_each_picture_is_on_the_site_with_an_alt_text(tmp_path):
    main(REPO, tmp_path)
    pages = tmp_path / "pages"
    shown = {
        (page.parent / target).resolve().relative_to(pages): alt
        for page in [pages / "README.md", *pages.glob("docs/**/*.md")]
        for alt, target in re.findall(r"!\[([^\]]*)\]\(([^):]+)\)", page.read_text("utf-8"))
    }
    assert set(shown) == {path.relative_to(REPO) for kind in ("png", "svg") for path in REPO.glob(f"docs/**/*.{kind}")}
    for path, alt in shown.items():
        assert alt, path
        assert (pages / path).read_bytes() == (REPO / path).read_bytes()
        assert (REPO / path).stat().st_size < 80_000, path


def test_the_guide_has_the_only_heading_that_begins_with_retry():
    """The site's search prefers the heading with the fewest words before the match."""
    pages = [path for path in REPO.glob("docs/**/*.md") if re.search(r"(?im)^#+ `?retry", path.read_text("utf-8"))]
    assert pages == [REPO / "docs/jobs/failures.md"]
