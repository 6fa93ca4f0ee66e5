"""A real S3 server."""

import json
import logging
from contextlib import asynccontextmanager, contextmanager
from functools import cache

import pytest
from anyio.from_thread import start_blocking_portal
from botocore.config import Config
from botocore.loaders import create_loader
from cronstable_logs.connection import _choose_s3_config

from cronstable.testing.clock import until
from cronstable.testing.log_contract import LogStoreContract
from cronstable.testing.proxy import TcpProxy
from cronstable.testing.races import real_threads

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
LOG = "job/2027-01-15/2027-01-15T080000Z-run.log"


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture(scope="module", autouse=True)
def share_api_descriptions():
    """Let botocore parse its description of S3 once, and not for each client."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("botocore.session.create_loader", cache(create_loader))
        yield


@pytest.fixture
def open_node(open_node, tmp_path):
    @asynccontextmanager
    async def open_with_threads(**section):
        with real_threads():
            async with open_node(spool=tmp_path / "spool", **section) as node:
                yield node

    return open_with_threads


class BucketHarness:
    def __init__(self, open_node, server, proxy):
        self._open_node, self._proxy, self._section = open_node, proxy, server.build_section(proxy.port)

    @asynccontextmanager
    async def open_store(self):
        async with self._open_node(**self._section) as node:
            yield node.store

    @contextmanager
    def outage(self):
        with start_blocking_portal() as portal, portal.wrap_async_context_manager(self._proxy.outage()):
            yield


class TestBucket(LogStoreContract):
    @pytest.fixture
    def harness(self, open_node, server):
        with TcpProxy(server.port) as proxy:
            yield BucketHarness(open_node, server, proxy)


async def wait_for_keys(server, section, *keys):
    wanted = [".index/.place", ".index/.probe", *keys]
    await until(lambda: server.list_keys(section) == wanted, within=120, every=0.2, what=str(keys))


async def test_a_large_log_becomes_one_plain_object(server, open_node):
    section = server.build_section()
    async with open_node(**section) as node:
        writer = node.start(texts=["1"])
        await until(lambda: any(".parts/" in key for key in server.list_keys(section)), within=120, every=0.2)
        await node.print(writer, 2, 12_000, width=1000)
        writer.close()
        await wait_for_keys(server, section, ".index/job/run", LOG)
        assert await node.read_ranges(after=11_000) == [(11_001, 12_000)]
    stored = server.client.get_object(Bucket="logs", Key=f"{section['url'].removeprefix('s3://logs/')}/{LOG}")
    rows = stored["Body"].read().splitlines()
    assert (len(rows), rows[0]) == (12_001, b"2027-01-15T08:00:00.000Z stdout 1 1")
    assert stored["ContentType"].startswith("text/plain")


def test_the_checksum_options_go_only_to_a_botocore_that_knows_them(monkeypatch):
    monkeypatch.setitem(Config.OPTION_DEFAULTS, "request_checksum_calculation", None)
    assert Config(**_choose_s3_config()).request_checksum_calculation == "when_required"
    older = {name: value for name, value in Config.OPTION_DEFAULTS.items() if "checksum" not in name}
    monkeypatch.setattr(Config, "OPTION_DEFAULTS", older)
    assert Config(**_choose_s3_config()).read_timeout == 30


async def test_old_objects_go_and_foreign_ones_stay(server, open_node):
    section = server.build_section()
    foreign = ["job/2027-01-15/2027-01-15T080000Z-run.log.gz", "job/notes.txt"]
    async with open_node(**section) as node:
        for key in foreign:
            server.client.put_object(Bucket="logs", Key=f"{section['url'].removeprefix('s3://logs/')}/{key}", Body=b"x")
        node.start(texts=["text"]).close()
        await wait_for_keys(server, section, ".index/job/run", LOG, *foreign)
    async with open_node(**section, keep=1) as node:
        await wait_for_keys(server, section, *foreign)
        assert await node.read() is None


async def test_without_keep_the_newest_object_of_a_job_stays(server, open_node, monkeypatch):
    section = server.build_section()
    newest = ".index/job/second", LOG.replace("run", "second")
    async with open_node(**section) as node:
        node.start(texts=["text"]).close()
        await wait_for_keys(server, section, ".index/job/run", LOG)
        node.start(run_id="second", texts=["text"]).close()
        await wait_for_keys(server, section, *sorted([".index/job/run", LOG, *newest]))
    monkeypatch.setattr("cronstable_logs.settings.DEFAULT_KEEP", 1)
    async with open_node(**section):
        await wait_for_keys(server, section, *newest)


async def test_an_object_that_cannot_be_deleted_does_not_end_the_sweep(server, open_node):
    section = server.build_section()
    logs = [LOG.replace("job", job) for job in "abc"]
    async with open_node(**section) as node:
        for job in "abc":
            node.start(job, texts=["text"]).close()
        await wait_for_keys(server, section, *(f".index/{job}/run" for job in "abc"), *logs)
    resource = section["url"].replace("s3://", "arn:aws:s3:::") + "/a/*"
    rule = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": resource}
    server.client.put_bucket_policy(Bucket="logs", Policy=json.dumps({"Version": "2012-10-17", "Statement": [rule]}))
    async with open_node(**section, keep=1) as node:
        await wait_for_keys(server, section, ".index/a/run", logs[0])
        warning = "cannot remove old logs: access is denied"
        await until(lambda: warning in str(node.host.log_lines), within=30, what="the warning")


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"url": "s3://absent/cron"}, "the bucket does not exist"),
        ({"accessKeyId": {"value": "hunter2-id"}}, "the server does not know the access key"),
        ({"secretAccessKey": {"value": "hunter2"}}, "the secret access key is wrong"),
        ({"secretAccessKey": {"fromFile": "/absent"}}, "a credential is missing"),
        ({"options": {"pasword": "hunter2"}}, "check logs.options"),
        ({"endpoint": "https"}, "give a private CA as logs.ca; trusted CAs: "),
    ],
)
async def test_a_mistake_is_named_before_the_first_run(server, open_node, caplog, change, reason):
    caplog.set_level(logging.DEBUG)
    section = server.build_section() | change
    if section["endpoint"] == "https":
        section["endpoint"] = f"https://127.0.0.1:{server.tls_port}"
    async with open_node(**section) as node:
        await until(lambda: reason in (node.store.problem or ""), within=120, what=reason)
        with pytest.raises(OSError, match="cannot read s3://") as caught:
            await node.store.find("job", "run")
        assert "hunter2" not in f"{node.store.problem} {caught.value} {node.host.log_lines} {caplog.text}"
    assert [bucket["Name"] for bucket in server.client.list_buckets()["Buckets"]] == ["logs"]


async def test_a_private_ca_and_a_corrected_secret_are_used(server, open_node, tmp_path):
    section, secret = server.build_section(), tmp_path / "secret"
    right = section["secretAccessKey"]["value"]
    secret.write_text("outdated")
    section |= {"endpoint": f"https://127.0.0.1:{server.tls_port}", "secretAccessKey": {"fromFile": str(secret)}}
    async with open_node(**section, ca=server.ca) as node:
        node.start(texts=["text"]).close()
        await until(lambda: node.store.problem, within=120)
        secret.write_text(right)
        await wait_for_keys(server, section, ".index/job/run", LOG)
        await until(lambda: node.store.problem is None, within=120)


@pytest.mark.parametrize("outdated", ["", "[default]\naws_access_key_id=old\naws_secret_access_key=old\n"])
async def test_renewed_credentials_of_aws_itself_are_used(server, open_node, tmp_path, monkeypatch, outdated):
    section, file = server.build_section(), tmp_path / "credentials"
    key_id, secret = section.pop("accessKeyId")["value"], section.pop("secretAccessKey")["value"]
    for name in ("AWS_ACCESS_KEY_ID", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    file.write_text(outdated)
    async with open_node(**section) as node:
        node.start(texts=["text"]).close()
        await until(lambda: node.store.problem, within=120)
        file.write_text(f"[default]\naws_access_key_id={key_id}\naws_secret_access_key={secret}\n")
        await wait_for_keys(server, section, ".index/job/run", LOG)


async def test_ssl_cert_file_adds_a_ca(server, open_node, monkeypatch):
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(server.ca))
    section = server.build_section() | {"endpoint": f"https://127.0.0.1:{server.tls_port}"}
    async with open_node(**section) as node:
        node.start(texts=["text"]).close()
        await wait_for_keys(server, section, ".index/job/run", LOG)
