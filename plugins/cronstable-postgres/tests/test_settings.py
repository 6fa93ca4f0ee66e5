"""Tests the configuration, which needs no server."""

import pytest
from cronstable_postgres.settings import parse

from cronstable.api import InvalidSettings


@pytest.mark.parametrize(
    "url",
    [
        "postgres://",
        "postgresql://cron:s3cret@db:5432/app",
        "postgresql://cron:s3cret%40@a:1,[::1]:2,b/app?sslmode=verify-full",
        "postgresql:///app?host=/run/postgresql&password=s3cret",
        "postgresql://cron:s3cret?a=b@db/app?ssl=true&requiressl=1&",
        "postgresql://db/app?sslmode=require&channel_binding=require&options=endpoint%3Dep-1&connect_timeout=10",
        "postgresql://%2Frun%2Fpostgresql/app",
    ],
)
def test_url_is_a_complete_configuration(url):
    settings = parse({"url": url})
    assert (settings.url, settings.ttl, settings.namespace, settings.schema) == (url, 15, "default", None)
    assert "s3cret" not in f"{settings} {settings.location}"


@pytest.mark.parametrize(
    ("section", "key", "message"),
    [
        ({"url": "host=db password=s3cret"}, "url", "must begin with"),
        ({"url": "postgresql://cron:a@s3cret@db"}, "url", "unencoded"),
        ({"url": "postgresql://cron:s3cret/a@db"}, "url", "unencoded"),
        ({"url": "postgresql://cron:s3cret%@db"}, "url", "unencoded"),
        ({"url": "postgresql://cron:s3cret"}, "url", "port"),
        ({"url": "postgresql://db:65536"}, "url", "port"),
        ({"url": "postgresql://cron:s3cret%ff@db"}, "url", "UTF-8"),
        ({"url": "postgresql://db?password=a&s3cret"}, "url", "number 2"),
        ({"url": "postgresql://db?password=a&s3cret=b"}, "url", "number 2"),
        ({"url": "postgresql://db?password=s3cret=="}, "url", "'password' of url needs exactly one ="),
        ({"url": "postgresql://db?port=1&&user=a"}, "url", "number 2 of url has no name"),
        ({"url": "postgresql://db?sslmode=no-verify"}, "url", "'sslmode' of url has a value that cannot work"),
        ({"url": "postgresql://db?connect_timeout=10s"}, "url", "'connect_timeout' of url is not a number"),
        ({"url": ""}, "url", "blank"),
        ({"electionName": "a\0"}, "electionName", "control"),
        ({"schema": "é" * 32}, "schema", "63 bytes"),
        ({"tls": {"cert": "a.pem"}}, "tls", "needs tls.key"),
        ({"tls": {}, "url": "postgresql://db?sslmode=disable"}, "tls", "contradicts"),
    ],
)
def test_mistake_names_its_key_and_no_secret(section, key, message):
    with pytest.raises(InvalidSettings, match=message) as caught:
        parse(section)
    [problem] = caught.value.problems
    assert problem.path[0] == key
    assert "s3cret" not in repr(problem)


@pytest.mark.parametrize(
    ("query", "hints"),
    [
        ("sslmode=require&supa=base-pooler.x&pgbouncer=true", {"supa": "Supabase", "pgbouncer": "detects a pooler"}),
        ("password=s3cret&schema=public", {"schema": "set the key `schema`"}),
        ("ssl=false", {"ssl": "set the key `tls`"}),
        ("sslMode=require", {"sslMode": "did you mean 'sslmode'?"}),
        ("api_key=s3cret", {"api_key": "remove it"}),
    ],
)
def test_each_unknown_parameter_is_named_with_a_remedy(query, hints):
    with pytest.raises(InvalidSettings) as caught:
        parse({"url": f"postgresql://cron:s3cret@db/app?{query}"})
    for problem, (name, hint) in zip(caught.value.problems, hints.items(), strict=True):
        assert problem.message == f"url has the parameter {name!r}, which libpq does not know"
        assert hint in problem.hint
        assert "s3cret" not in repr(problem)


def test_tls_replaces_an_sslmode_of_another_client():
    assert parse({"url": "postgresql://db?sslmode=no-verify", "tls": {}}).tls is not None
