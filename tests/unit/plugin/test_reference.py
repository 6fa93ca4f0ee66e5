"""Tests that the plugin reference is complete."""

import re
from typing import get_args

from cronstable import api


def test_the_reference_has_every_descriptor_and_every_public_type_that_its_entries_name(repo):
    text = (repo / "docs/reference/plugin-api.md").read_text(encoding="utf-8")
    described = {*re.findall(r"^### (\w+)", text, re.MULTILINE), *re.findall(r"^(\w+) = ", text, re.MULTILINE)}
    text = text.partition("\n## The contract kit")[0]
    code = " ".join(re.findall(r"^    [^#\n]+|^\w+ = .+|`[^`\n]+`", text, re.MULTILINE))
    named = {*re.findall(r"(?<![\w.])[A-Z][a-z]\w+", code), *(kind.__name__ for kind in get_args(api.Descriptor))}
    assert {"StateStoreBackend", "QuorumLoss", "StoredRecord"} <= named
    # The table of the other names has this one.
    assert named.intersection(api.__all__) - described == {"Schedule"}


def test_the_example_of_a_fake_host_runs(repo):
    section = (repo / "docs/plugins/extensions.md").read_text(encoding="utf-8").split("## Test it")[1]
    code = section.split("```")[1].removeprefix("python")
    assert "FakeHost(" in code
    exec(code, {})
