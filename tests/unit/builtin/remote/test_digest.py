"""The message of the morning audit."""

import pytest

from cronstable.plugin.report_text import CHAT_LINES
from cronstable_builtin.remote.history.audit_text import Reach
from cronstable_builtin.remote.history.digest import format_digest

HERE = Reach({}, {})


@pytest.mark.parametrize("count", [1, 3, 4, 1000])
def test_a_digest_fits_a_chat_and_parts_no_command_from_its_warning(count):
    entry = ["pay  it may have run", "  if it has succeeded:", "    confirm", "  if it has not:", "    force"]
    title, *lines = format_digest(count, [*entry * count, f"{count:,} to repair"], HERE).splitlines()
    assert (title, lines[-1]) == (f"{count:,} to repair", "    cronstable rerun --to-repair")
    assert len(lines) <= CHAT_LINES
    assert lines.count(entry[0]) == lines.count(entry[-1]) == min(count, 3)
    assert ("the whole list" in lines[0]) == (count > 3)


def test_an_incomplete_list_is_not_called_empty():
    assert format_digest(0, ["b is down", "0 to repair"], HERE) == "The list of what to repair is incomplete\nb is down"


@pytest.mark.parametrize("option", ["", " --force"])
def test_the_last_command_does_not_promise_a_forced_repair(option):
    digest = format_digest(1, ["pay  not done", f"    cronstable rerun pay{option}"], HERE)
    assert ("to repair all:" in digest) == (not option)


def test_the_last_command_reaches_the_node_that_was_asked():
    digest = format_digest(1, [], Reach({"--url": "http://b:8080", "--token-file": "/my token"}, {}))
    assert digest.endswith("    cronstable rerun --to-repair --url http://b:8080 --token-file '/my token'")
