"""The tests that ``make quick`` selects for a changed file."""

import pytest

from tests.changed import RELATED, select_tests


@pytest.fixture(autouse=True)
def in_the_checkout(repo, monkeypatch):
    monkeypatch.chdir(repo)


@pytest.mark.parametrize(
    ("file", "folders"),
    [
        ("cronstable_daemon/engine/missed/rules/missed.py", "scenarios/missed unit/engine/missed"),
        ("cronstable_daemon/engine/memory/active.py", "scenarios/stories unit/engine/memory"),
        ("cronstable_daemon/features/repairs/confirmer.py", "scenarios/audit scenarios/repairs unit/features/repairs"),
        ("cronstable_daemon/engine/missed/README.md", "architecture/test_docs.py architecture/test_links.py"),
        ("cronstable/api.py", "architecture/test_public_surface.py architecture/test_released_surfaces.py"),
        ("packaging/ansible/deploy.yml", "packaging/test_role.py"),
        ("packaging/ansible/roles/cronstable/module_utils/cronstable_role/plan.py", "packaging/test_role.py"),
        ("tests/scenarios/retry/world.py", "scenarios/retry"),
        ("tests/unit/test_deleted.py", ""),
    ],
)
def test_a_change_selects_its_tests(file, folders):
    assert select_tests([file]) == [f"tests/{folder}" for folder in folders.split()]


def test_all_related_tests_exist(repo):
    assert [path for paths in RELATED.values() for path in paths if not (repo / "tests" / path).exists()] == []
