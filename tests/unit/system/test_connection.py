"""Tests the connection settings that plugins share."""

import jsonschema
import pytest

from cronstable.api import build_secret_schema, build_tls_schema, redact_url


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("redis://db:6379/0", "redis://db:6379/0"),
        ("redis://me:p@ss/word@db/0", "redis://***@db/0"),
        ("me:pa//ss@db", "***@db"),
        ("postgresql://db/cron?password=secret", "postgresql://db/cron?***"),
        ("postgresql://db/cron?password=se@cret", "postgresql://***@***"),
    ],
)
def test_a_redacted_url_shows_no_password(url, shown):
    assert redact_url(url) == shown


@pytest.mark.parametrize(("build", "key"), [(build_tls_schema, "ca"), (build_secret_schema, "fromFile")])
def test_a_schema_accepts_only_its_own_keys(build, key):
    is_valid = jsonschema.Draft202012Validator(build("About.")).is_valid
    assert [is_valid(value) for value in (None, {key: "file"}, {key: 1}, {"other": ""})] == [True, True, False, False]
