"""The backends' ranges are in their schemas, so editors and the loader refuse the same values."""

import pytest
import yaml
from jsonschema import Draft202012Validator

from cronstable.config.loader import load
from cronstable.config.schema import compose_schema
from cronstable.plugin.manager import load_plugins

pytestmark = pytest.mark.slow

REQUIRED = {"filesystem": "path: /mnt/x, ", "redis": "url: 'redis://h', ", "consul": "url: 'http://h', "}
NOT_NUMBERS = [".nan", ".inf", "1e999", "1" + "0" * 400, "true", "null", "'${UNSET:--1}'"]
# The backend, the key, the last valid values and the first invalid ones.
RANGES = [
    ("etcd", "ttl", ["3", "100000000"], ["2.99", "0", "-1"]),
    ("etcd", "endpoints", ["['http://h']"], ["[]", "null", "'http://h'"]),
    ("filesystem", "ttl", ["3", "31622400"], ["2.99", "-1", "31622400.5"]),
    ("filesystem", "topology", ["shared"], ["cloud"]),
    ("redis", "ttl", ["3", "86400"], ["2.9", "86400.5"]),
    ("consul", "ttl", ["3", "86400"], ["2.9", "86400.5"]),
    ("postgres", "ttl", ["3"], ["2.9"]),
    ("kubernetes", "leaseDurationSeconds", ["13"], ["2", "15.5"]),
    ("kubernetes", "renewDeadlineSeconds", ["2.5"], ["0"]),
    ("kubernetes", "retryPeriodSeconds", ["0.001"], ["0", "-1"]),
    ("kubernetes", "clientLibrary", ["http"], ["grpc"]),
]


@pytest.fixture(scope="module")
def plugins():
    return load_plugins({})


def write(backend, key, value):
    return f"cluster:\n  backend: {backend}\n  {backend}: {{{REQUIRED.get(backend, '')}\n    {key}: {value}}}\n"


def find_errors(text, plugins, tmp_path):
    (tmp_path / "c.yaml").write_text(text)
    result = load(str(tmp_path / "c.yaml"), plugins=plugins, environ={"NUMBER": "1", "BLANK": " "}, hostname="h", now=0)
    return [] if result.config else [(finding.line, finding.path) for finding in result.findings]


@pytest.mark.parametrize(("backend", "key", "valid", "invalid"), RANGES)
def test_editors_and_the_loader_agree_at_the_limits(backend, key, valid, invalid, plugins, tmp_path):
    editor = Draft202012Validator(compose_schema(plugins))
    for value in (*valid, *invalid):
        text = write(backend, key, value)
        assert editor.is_valid(yaml.safe_load(text)) == (value in valid), value
        assert find_errors(text, plugins, tmp_path) == ([] if value in valid else [(4, ("cluster", backend, key))])


@pytest.mark.parametrize(("backend", "key"), [row[:2] for row in RANGES])
def test_no_other_spelling_passes_a_range(backend, key, plugins, tmp_path):
    for value in (*NOT_NUMBERS, "'-1'"):
        assert find_errors(write(backend, key, value), plugins, tmp_path) == [(4, ("cluster", backend, key))], value


@pytest.mark.parametrize(
    ("backend", "key"), [("etcd", "electionName"), ("filesystem", "electionName"), ("kubernetes", "leaseName")]
)
def test_text_is_checked_after_its_variables_are_expanded(backend, key, plugins, tmp_path):
    assert find_errors(write(backend, key, "'${NUMBER}'"), plugins, tmp_path) == []
    assert find_errors(write(backend, key, "'${BLANK}'"), plugins, tmp_path) == [(4, ("cluster", backend, key))]
