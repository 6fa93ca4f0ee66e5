"""Prepares the input of the site's generator, for ``make site``: ``python docs/stage_site.py FOLDER``.

The manual links to examples, sources and design notes, so the site has every file that its links reach. The pages keep
their paths in the repository. The navigation follows the manual's index.
"""

import re
import subprocess
import sys
from pathlib import Path

import yaml

INDEX = Path("docs/README.md")
IMAGES = (".gif", ".jpg", ".png", ".svg")
CODE_OR_LINK = re.compile(r"(?<!`)(`++).+?(?<!`)\1(?!`)|(?<=\]\()(?P<path>[^)#:\s]+)(?=[#)])", re.DOTALL)
"""Matches the path of a relative link. It also matches code, so that a link inside it is left alone."""
NOT_SEARCHED = "---\nsearch: {exclude: true}\n---\n"


def list_folder(folder: Path) -> list[str]:
    """Return the names in a folder. In a git checkout, omit untracked files, such as the secrets of an example."""
    command = ["git", "ls-files", "-z", "--others", "--directory"]
    listing = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout
    untracked = {folder / name for name in listing.split("\0")}
    names = (path.name for path in folder.iterdir() if path not in untracked)
    return sorted(name for name in names if not name.startswith((".", "__pycache__")))


def read_as_page(root: Path, path: Path) -> str:
    """Return Markdown as it is, any other file as a code block, and a folder as a list of links."""
    title = f"# `{path.relative_to(root)}`\n\n"
    if path.is_dir():
        return title + "".join(f"- [`{name}`]({name})\n" for name in list_folder(path))
    text = path.read_text("utf-8", errors="replace")
    return text if path.suffix == ".md" else f"{title}`````{path.suffix[1:]}\n{text}\n`````\n"


def choose_suffix(path: Path) -> str:
    """Return the text that turns the path of a file or folder into the path of its page."""
    if path.is_dir():
        return "/README.md"
    return "" if path.suffix in (".md", *IMAGES) else ".md"


def unescape_pipes(code: re.Match[str]) -> str:
    """Remove the backslash that GitHub needs before a pipe in a table's code. The generator would show it."""
    line_start = code.string.rfind("\n", 0, code.start()) + 1
    return code[0].replace("\\|", "|") if code.string.startswith("|", line_start) else code[0]


def stage(root: Path, path: Path, pages: Path) -> None:
    """Write the page of ``path`` into ``pages``, and then the pages that it links to. Exit if a target is missing."""
    if (path / "README.md").exists():
        path /= "README.md"
    page = pages / f"{path.relative_to(root)}{choose_suffix(path)}"
    if page.exists():
        return
    page.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix in IMAGES:
        page.write_bytes(path.read_bytes())
        return
    targets = []

    def rewrite(match: re.Match[str]) -> str:
        if match["path"] is None:
            return unescape_pipes(match)
        target = ((path if path.is_dir() else path.parent) / match["path"]).resolve()
        if not (target.exists() and target.is_relative_to(root)):
            sys.exit(f"{path.relative_to(root)}: the link to {match['path']} is broken")
        targets.append(target)
        return match["path"].rstrip("/") + choose_suffix(target)

    text = CODE_OR_LINK.sub(rewrite, read_as_page(root, path))
    is_manual = path.is_relative_to(root / "docs") or path.parent == root
    page.write_text(text if is_manual else NOT_SEARCHED + text, "utf-8")
    for target in targets:
        stage(root, target, pages)


def build_navigation(root: Path) -> list[object]:
    """Return a section for each heading of the index, with the pages that it links to."""

    def list_pages(text: str) -> list[str]:
        links = filter(None, (match["path"] for match in CODE_OR_LINK.finditer(text)))
        return [str((root / INDEX.parent / link).resolve().relative_to(root)) for link in links]

    introduction, *parts = (root / INDEX).read_text("utf-8").split("\n## ")
    sections = [{part.partition("\n")[0]: list_pages(part)} for part in parts]
    # The introduction names pages twice, and also those of the sections. The navigation has each page once.
    in_sections = list_pages("\n".join(parts))
    first_pages = [page for page in dict.fromkeys(list_pages(introduction)) if page not in in_sections]
    return [{"Overview": "README.md"}, {"Contents": str(INDEX)}, *first_pages, *sections]


def main(root: Path, folder: Path) -> None:
    for path in [root / "README.md", *root.glob("docs/**/*.md")]:
        stage(root, path, folder / "pages")
    settings = yaml.safe_load((root / "docs/site.yaml").read_bytes())
    (folder / "mkdocs.yml").write_text(yaml.safe_dump(settings | {"nav": build_navigation(root)}), "utf-8")


if __name__ == "__main__":
    main(Path(__file__).resolve().parents[1], Path(sys.argv[1]))
