"""Every client refuses an encrypted key by name, before it connects and without OpenSSL's prompt."""

import base64
import json
import pkgutil
from contextlib import aclosing
from pathlib import Path

import pytest
import trustme
from cronstable_celery.client.apps import create_app
from cronstable_celery.client.broker import Broker
from cronstable_celery.client.errors import Failure
from cronstable_celery.client.results import Results
from cronstable_celery.client.tls import build_tls_options
from cronstable_celery.messages import Target
from cronstable_gossip import certificates
from cronstable_gossip import settings as gossip
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat

from cronstable.api import Occurrence, PluginError, StartRefused, StartRequest, StoreUnavailable, TlsFiles, TlsLoader
from cronstable.plugin.manager import load_plugins
from cronstable.system.clock import SystemClock
from cronstable.system.http import HttpxClient
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.http.connections import share_connections
from cronstable_daemon.builtin.http.runner import HttpRunner
from cronstable_daemon.builtin.http.settings import parse as parse_http
from cronstable_daemon.builtin.web.server.listeners import load_tls
from cronstable_daemon.builtin.web.settings import Tls

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

REFUSAL = "the key is encrypted; use a key without a passphrase"


def encrypt(path, key_format=PrivateFormat.PKCS8):
    key = serialization.load_pem_private_key(path.read_bytes(), None)
    path.write_bytes(key.private_bytes(Encoding.PEM, key_format, BestAvailableEncryption(b"hunter2")))


@pytest.fixture
def plain(tmp_path):
    """Return a ``tls`` section whose key is not encrypted."""
    authority = trustme.CA()
    issued = authority.issue_cert("client")
    files = {"ca": authority.cert_pem, "cert": issued.cert_chain_pems[0], "key": issued.private_key_pem}
    for name, pem in files.items():
        pem.write_to_path(tmp_path / name)
    return {name: str(tmp_path / name) for name in files}


@pytest.fixture(params=[PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL], ids=["pkcs8", "traditional"])
def tls(plain, request):
    encrypt(Path(plain["key"]), request.param)
    return plain


@pytest.fixture
def address(free_ports):
    return f"127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture
def host():
    return FakeHost(SystemClock(), "a", http=HttpxClient())


def create_election(name, section, host):
    provided = load_plugins({}).election_backends[name]
    return pkgutil.resolve_name(provided.descriptor.factory)(
        host.context(name, provided.descriptor.parse(section)), host
    )


def build_section(name, address, tls):
    scheme = {"redis": "rediss", "postgres": "postgresql"}.get(name, "https")
    url = f"{scheme}://{address}"
    return {"endpoints": [url], "tls": tls} if name == "etcd" else {"url": url, "tls": tls}


@pytest.mark.parametrize("name", ["etcd", "consul", "redis", "postgres"])
async def test_election(name, address, tls, host):
    with pytest.raises((PluginError, StoreUnavailable), match=f"{tls['key']} cannot be used: {REFUSAL}"):
        await create_election(name, build_section(name, address, tls), host).rehearse()


@pytest.mark.parametrize("name", ["etcd", "postgres", "redis"])
async def test_state_store(name, address, tls, host):
    provided = load_plugins({}).state_stores[name]
    store = pkgutil.resolve_name(provided.descriptor.factory)(
        provided.descriptor.parse(build_section(name, address, tls)), host
    )
    with pytest.raises((PluginError, StoreUnavailable), match=f"{tls['key']} cannot be used: {REFUSAL}"):
        async with aclosing(store):
            await store.open()


@pytest.mark.parametrize("library", ["http", "library"])
@pytest.mark.parametrize("inline", [False, True])
async def test_kubernetes(library, inline, address, tls, host, tmp_path):
    user = {"client-certificate": tls["cert"], "client-key": tls["key"]}
    if inline:
        user = {f"{key}-data": base64.b64encode(Path(path).read_bytes()).decode() for key, path in user.items()}
    document = {
        "current-context": "x",
        "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
        "clusters": [{"name": "x", "cluster": {"server": f"https://{address}", "certificate-authority": tls["ca"]}}],
        "users": [{"name": "x", "user": user}],
    }
    (tmp_path / "kubeconfig").write_text(json.dumps(document))
    section = {"kubeconfig": str(tmp_path / "kubeconfig"), "clientLibrary": library}
    with pytest.raises(PluginError, match=f"the client certificate .* cannot be used: {REFUSAL}"):
        await create_election("kubernetes", section, host).rehearse()


async def test_http_runner(address, tls, host):
    defaults = {"method": "POST", "contentType": "application/json", "timeout": 30, "keepAlive": False}
    settings = parse_http({**defaults, "url": f"https://{address}", "tls": tls})
    async with share_connections(host) as shared:
        with pytest.raises(StartRefused, match=REFUSAL):
            await HttpRunner(settings, host, shared).start(StartRequest(Occurrence("job", "0" * 32)))


@pytest.mark.parametrize("scheme", ["rediss", "amqps"])
def test_celery_broker(scheme, address, tls):
    target = Target(None, f"{scheme}://{address}", None, TlsFiles(**tls))
    with pytest.raises(Failure, match=f"{tls['key']} cannot be used: {REFUSAL}"):
        Broker(create_app(target), target.tls).connect()


def test_celery_result_backend_needs_the_passphrase_of_the_app(address, tls):
    url = f"rediss://{address}"
    target = Target(None, url, url, TlsFiles(**tls))
    with pytest.raises(Failure, match=REFUSAL):
        Results(create_app(target), target.tls)
    assert build_tls_options(url, target.tls, {"ssl_password": "hunter2"})["ssl_keyfile"] == tls["key"]


def test_listeners(tls):
    with pytest.raises(OSError, match=REFUSAL):
        load_tls(Tls(tls["cert"], tls["key"], None))
    with pytest.raises(OSError, match=REFUSAL):
        certificates.load(gossip.TlsFiles(**tls))


async def test_rotation_to_an_encrypted_key_keeps_the_old_one(plain, host):
    loader = TlsLoader(TlsFiles(**plain), host, "cluster.etcd")
    before = await loader.get_context()
    encrypt(Path(plain["key"]))
    await loader.refresh()
    assert loader.context is before is not None
    assert host.logged(f"{REFUSAL}; the credentials loaded before stay in use")
