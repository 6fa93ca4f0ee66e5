"""The script behind ``make screenshot`` still fits the dashboard."""

from pathlib import Path

from cronstable.testing.clock import run_virtual
from docs.screenshot import play

DOCS = Path(__file__).parents[2] / "docs"


def test_the_script_takes_each_screenshot_of_the_manual(tmp_path):
    run_virtual(lambda: play(tmp_path))
    taken, kept = ({path.relative_to(folder) for path in folder.rglob("*.png")} for folder in (tmp_path, DOCS))
    assert taken == kept
