"""Runs the sample of the contract kit's page."""


def test_the_example_of_a_fake_host_runs(repo):
    section = (repo / "docs/plugins/contract-kit.md").read_text(encoding="utf-8").split("## A host for your own")[1]
    code = section.split("```")[1].removeprefix("python")
    assert "FakeHost(" in code
    exec(code, {})
