"""The section ``logs``."""

import subprocess
import sys

import pytest
from cronstable_logs import cronstable_check_config
from cronstable_logs.settings import parse

from cronstable.api import InvalidSettings


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ({}, (None, 512 << 20)),
        ({"maxSize": "10GiB"}, (10 << 30, 512 << 20)),
        ({"maxSize": "100\N{NO-BREAK SPACE}MB"}, (100_000_000, 50_000_000)),
        ({"maxSize": "1.5g", "maxRunSize": "100Mi"}, (3 << 29, 100 << 20)),
    ],
)
def test_sizes(sizes, expected):
    settings = parse({"path": "/logs", **sizes})
    assert (settings.max_size, settings.max_run_size) == expected


@pytest.mark.parametrize(
    ("section", "path", "message"),
    [
        ({}, (), "needs path or url"),
        ({"path": "/a", "url": "s3://b"}, ("url",), "exclude each other"),
        ({"path": "s3://b"}, ("path",), "must be a folder"),
        ({"path": "~/logs"}, ("path",), "not expanded"),
        ({"path": "/a", "spool": "/b"}, ("spool",), "needs url"),
        ({"path": "/a", "maxSize": "100"}, ("maxSize",), "not a size"),
        ({"path": "/a", "maxSize": "0GiB"}, ("maxSize",), "at least 64KiB"),
        ({"path": "/a", "maxSize": "1GiB", "maxRunSize": "2GiB"}, ("maxRunSize",), "may not exceed"),
        ({"url": "/var/log"}, ("url",), "not the URL"),
        ({"url": "s3:///cron"}, ("url",), "must name a bucket"),
        ({"url": "s3://host:9000/cron"}, ("url",), "must name a bucket"),
        ({"url": "https://s3.example.com/b"}, ("url",), "must name a bucket"),
        ({"url": "s4://b"}, ("url",), "knows no s4://"),
        ({"url": "s3://id:hunter2/x@b/cron"}, ("url",), "must not contain credentials"),
        ({"url": "s3://b?secret=hunter2"}, ("url",), "must not contain credentials"),
        ({"url": "s3://b", "endpoint": "https://id:hunter2@host"}, ("endpoint",), "not the address"),
        ({"url": "s3://b", "secretAccessKey": {"value": "hunter2"}}, ("secretAccessKey",), "needs accessKeyId"),
        ({"url": "s3://b", "region": "r", "options": {"client_kwargs": "x"}}, ("options", "client_kwargs"), "mapping"),
        ({"url": "file:///a", "region": "r"}, ("region",), "begins with s3://"),
    ],
)
def test_a_mistake_has_its_key_and_quotes_no_secret(section, path, message):
    with pytest.raises(InvalidSettings) as caught:
        parse(section)
    (problem,) = caught.value.problems
    assert (problem.path, message in problem.message, "hunter2" in repr(problem)) == (path, True, False)


@pytest.mark.parametrize(("scheme", "package"), [("s3", "s3fs"), ("gs", "gcsfs"), ("sftp", "paramiko")])
def test_a_missing_package_has_its_install_command(monkeypatch, scheme, package):
    monkeypatch.setitem(sys.modules, package, None)
    with pytest.raises(InvalidSettings) as caught:
        parse({"url": f"{scheme}://bucket/cron"})
    assert caught.value.problems[0].hint.endswith(f" -m pip install {package}")


def test_a_bare_number_of_days_gets_a_warning():
    assert [len(list(cronstable_check_config({"logs": {"keep": keep}}))) for keep in (30, 86_400, None)] == [1, 0, 0]


def test_fsspec_is_imported_only_to_connect():
    code = (
        "import sys, cronstable_logs.store as s, cronstable_logs as p; p.parse({'url': 's3://b'}); print(*sys.modules)"
    )
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"fsspec", "s3fs", "botocore"} & set(loaded)
