"""Runs the sample of the contract kit's page."""


def test_the_example_of_a_fake_host_runs(repo):
    section = (repo / "docs/reference/plugin-common.md").read_text(encoding="utf-8").split("## The contract kit")[1]
    code = section.split("```")[1].removeprefix("python")
    assert "FakeHost(" in code
    exec(code, {})
