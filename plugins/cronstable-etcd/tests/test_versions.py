"""The error formats of etcd 3.4, 3.5 and 3.6, on the model."""

import pytest
from cronstable_etcd.client import Client
from cronstable_etcd.gateway import Denied

from cronstable.api import StoreUnavailable
from cronstable.testing.clock import run_virtual


@pytest.fixture(params=["3.4", "3.5", "3.6"])
def etcd(request, model):
    server = model()
    server.version = request.param
    server.users["cron"] = "secret"
    return server


@pytest.mark.parametrize("guards_leases", [False, True], ids=["plain", "streamed"])
def test_an_expired_token_is_renewed_within_the_term(etcd, node, guards_leases):
    async def scenario():
        etcd.guards_leases = guards_leases
        a = node(etcd, "a", password="secret")
        grant = await a.win()
        etcd.tokens.clear()
        assert (await a.renewed(grant)).fence == grant.fence
        assert len(etcd.tokens) == 1

    run_virtual(scenario)


def test_authentication_can_be_enabled_later(etcd, node):
    async def scenario():
        users, etcd.users = etcd.users, {}
        a = node(etcd, "a", password="secret")
        grant = await a.win()
        etcd.users = users
        assert (await a.renewed(grant)).fence == grant.fence

    run_virtual(scenario)


def test_errors_keep_their_meaning(etcd, node):
    async def scenario():
        with pytest.raises(Denied, match="invalid user ID or password"):
            await node(etcd, "b", password="wrong").win()
        a = node(etcd, "a", password="secret")
        assert await Client(a.host, a.gateway).revoke_lease(7), "an unknown lease is gone"
        etcd.full = True
        with pytest.raises(StoreUnavailable, match="database space exceeded"):
            await a.win()

    run_virtual(scenario)


@pytest.mark.parametrize("message", ["etcdserver: invalid auth token", "auth: revision in header is old"])
def test_a_stale_token_is_recognised_in_an_unknown_error(model, node, answering, message):
    async def scenario():
        etcd = model()
        etcd.users["cron"] = "secret"
        a = node(etcd, "a", password="secret")
        grant = await a.win()
        stale = answering({"code": 2, "message": message}, 500)
        a.line.before = lambda url, path, body: stale if "txn" in path and len(etcd.tokens) == 1 else None
        assert (await a.renewed(grant)).fence == grant.fence

    run_virtual(scenario)


def test_an_unknown_route_is_not_an_expired_lease(model, node, answering):
    async def scenario():
        a = node(model(), "a")
        a.line.before = lambda url, path, body: answering({"code": 5, "message": "Not Found"}, 404)
        with pytest.raises(StoreUnavailable, match="Not Found"):
            await Client(a.host, a.gateway).keep_alive(7, 15)

    run_virtual(scenario)
