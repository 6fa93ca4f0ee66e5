"""The kit finds a store's plugin, and catches each mistake that keeps the daemon from using it."""

import sys
from types import ModuleType, SimpleNamespace

import anyio
import pytest

from cronstable.testing import CasHarness, ElectionContract, FakeHost, LeaseStoreContract, VirtualClock
from cronstable.testing._entry_point import (
    ELECTION,
    STATE,
    EntryPointContract,
    NotProvenWarning,
    Subject,
    check_entry_point,
)
from tests.unit.testing.planted_plugins import install

HOOKS = """
from cronstable.api import *

CAPABILITIES = frozenset({Capability.LEASE, Capability.OCCURRENCE_CLAIMS})
SCHEMA = {
    "$id": "urn:acme",
    "type": "object", "additionalProperties": False, "properties": {"path": {"type": "string"}, "ttl": {"default": 15}},
    "required": ["path"],
    "examples": [{"path": "/absent/acme.db", "ttl": 20}],
}

def parse(section):
    return section

@hookimpl
def cronstable_election_backends():
    yield ElectionBackend(name="acme", factory="acme:elect", schema=SCHEMA, capabilities=CAPABILITIES, parse=parse)

@hookimpl
def cronstable_state_stores():
    yield StateStoreBackend(name="acme", factory="acme:keep", schema=SCHEMA | {"$id": "urn:state"}, parse=parse)
"""
STORES = """
import socket
from cronstable.api import *
from cronstable.leadership import *

class Lease(CasStore):
    get = swap = None

class State:
    aclose = append = read = trim = put_aside = get = put = delete = streams = documents = lease = None

    async def open(self):
        return StoreInfo("acme", Topology.SHARED, "here")

def connect(settings):
    return settings["path"], settings["ttl"]

def elect(context, host):
    connect(context.settings)
    return CasBackend(Lease(host, LeaseTiming.for_ttl(15)), context)

def keep(settings, host):
    connect(settings)
    return State()
"""
CONNECT = 'return settings["path"], settings["ttl"]'
CONNECT_AT_ONCE = 'with socket.create_server(("127.0.0.1", 0)) as s: socket.create_connection(s.getsockname()).close()'
MISTAKES = [
    ('[{"path": ', '[{"file": ', "example 0 of its schema is not valid"),
    ('factory="acme:', 'factory="acme:x', "did not load"),
    ('factory="acme:', 'factory="acne:', "No module named 'acne'"),
    ("@hookimpl", "", "implements no hook"),
    ("    yield ", "    return\n    yield ", "yields nothing", ELECTION),
    ('"additionalProperties": False', '"additionalProperties": {"type": "string"}', "hides the typos"),
    ('"type": "object", "additionalProperties": False, "properties"', '"$defs"', "hides the typos"),
    ('settings["path"]', 'settings["file"]', "raised KeyError"),
    ('{"default": 15}', "{}", "give it a `default`"),
    ('"required": ["path"],', "", "List that key in `required`"),
    ("return section", "section.get('path')", "raised TypeError"),
    ("return section", "raise InvalidSettings([Problem(('ttl',), 'too long')])", "too long"),
    (CONNECT, CONNECT_AT_ONCE, "the server is down"),
    ("\ndef elect", "\nasync def elect", "returned a coroutine", ELECTION),
    ("\ndef keep", "\nasync def keep", "returned a coroutine", STATE),
    ("elect(context, host)", "elect(host, context)", "raised AttributeError", ELECTION),
    ("keep(settings, host)", "keep(settings)", "raised TypeError", STATE),
    ("CasBackend(Lease(host, LeaseTiming.for_ttl(15)), context)", "Lease(host, None)", "no Election", ELECTION),
    (" = lease = None", " = None", "lacks lease", STATE),
    ("capabilities=CAPABILITIES, ", "", "lacks the capability LEASE", ELECTION),
    (
        "CasBackend(Lease(host, LeaseTiming.for_ttl(15)), context)",
        "LeaseBackend(Lease(host, None), context, host, timing=LeaseTiming.for_ttl(15))",
        "has no claim log",
        ELECTION,
    ),
    ('"urn:acme"', '"https://cronstable.dev/schema/acme", "minProperties": "one"', "not a JSON Schema", ELECTION),
    ("def cronstable_election_backends", "def cronstable_election_backend", "unknown hook", ELECTION),
]


def add_module(monkeypatch, name, source):
    module = ModuleType(name)
    exec(source, vars(module))
    monkeypatch.setitem(sys.modules, name, module)
    return module


@pytest.fixture
def check(monkeypatch):
    """A function that installs the plugin with a change, and runs the test of its entry point."""

    def run(kind, old="", new="", *, name=None, imports="from planted import CAPABILITIES"):
        assert old in HOOKS + STORES
        install(monkeypatch, HOOKS.replace(old, new))
        stores = add_module(monkeypatch, "acme", STORES.replace(old, new))
        add_module(monkeypatch, "acme_tests", imports if kind is ELECTION else "")
        suite = type("Test", (EntryPointContract,), {"__module__": "acme_tests", "backend_name": name})
        make = stores.State if kind is STATE else lambda: stores.Lease(FakeHost(VirtualClock()), None)
        anyio.run(suite().test_the_daemon_can_load_the_plugin, SimpleNamespace(store=make))

    return run


@pytest.mark.parametrize("name", [None, "acme"])
@pytest.mark.parametrize("kind", [ELECTION, STATE], ids=lambda kind: kind.field)
def test_a_right_plugin_is_proven(check, kind, name, recwarn):
    check(kind, name=name)
    assert not recwarn


@pytest.mark.parametrize(
    ("kind", "old", "new", "why"),
    [
        pytest.param(kind, old, new, why, id=f"{kind.field}-{why}")
        for old, new, why, *kinds in MISTAKES
        for kind in kinds or (ELECTION, STATE)
    ],
)
def test_a_mistake_is_caught_without_the_backends_name(check, kind, old, new, why):
    with pytest.raises(AssertionError, match=why):
        check(kind, old, new)


def test_the_factorys_package_links_a_broken_plugin_to_its_store(check):
    with pytest.raises(AssertionError, match="example 0 of its schema"):
        check(ELECTION, '[{"path": ', '[{"file": ', imports="")


def test_a_backend_that_is_named_must_be_installed(check):
    with pytest.raises(AssertionError, match="There is no election backend 'other'"):
        check(ELECTION, name="other")


@pytest.mark.parametrize(
    ("old", "new"),
    [(CONNECT, 'open(settings["path"])'), ("return section", "raise InvalidSettings([Problem(('path',), 'absent')])")],
)
def test_an_example_that_needs_a_missing_file_is_only_not_proven(check, old, new):
    with pytest.warns(NotProvenWarning, match="the factory of the state store acme"):
        check(STATE, old, new)


def test_a_class_without_a_plugin_passes_beside_a_broken_plugin_and_says_what_is_not_proven(monkeypatch):
    install(monkeypatch, HOOKS.replace('[{"path": ', '[{"file": '))
    lease = add_module(monkeypatch, "other", STORES).Lease
    with pytest.warns(NotProvenWarning, match="the entry point, the schema and the factory of Lease"):
        anyio.run(LeaseStoreContract().test_the_daemon_can_load_the_plugin, CasHarness(lambda host: lease(host, None)))


def test_the_lease_of_a_state_store_needs_no_election_backend(check, recwarn):
    check(ELECTION, "@hookimpl\ndef cronstable_election_backends", "def unused", imports="")
    assert not recwarn


def test_an_election_without_a_lease_is_checked_by_its_suite(monkeypatch):
    install(monkeypatch, HOOKS.replace("acme:elect", "acme:absent"))
    stores = add_module(monkeypatch, "acme", STORES)
    world = SimpleNamespace(election=lambda host: stores.State())
    with pytest.raises(AssertionError, match="did not load"):
        ElectionContract().test_the_daemon_can_load_an_election_without_a_lease(lambda: world)


@pytest.mark.parametrize(("kind", "name"), [(ELECTION, "gossip"), (STATE, "memory")], ids=["gossip", "memory"])
def test_our_backends_without_a_server_are_proven(kind, name, recwarn):
    anyio.run(check_entry_point, Subject(kind, object, __name__), name)
    assert not recwarn
