"""Loading plugins, and the errors reported for unusable or missing ones."""

import io
import re
from pathlib import Path

import pytest

from cronstable.api import PluginError
from cronstable.plugin import hints
from cronstable.plugin.manager import KEY, PluginHealth, PluginInfo, Plugins, Provided, load_factory, load_plugins

pytestmark = pytest.mark.usefixtures("no_builtins")

INSTALL_KV = re.compile(r"cronstable-kv provides it; install it with: .*pip install .*/plugins/cronstable-kv'?")

BACKEND = """
    from cronstable.api import Capability, ElectionBackend, hookimpl

    @hookimpl
    def cronstable_election_backends():
        yield ElectionBackend(
            name="{name}",
            factory="{module}:make",
            schema={{
                "$id": "https://example.org/{name}",
                "type": "object",
                "properties": {{"url": {{"type": "string"}}}},
                "additionalProperties": False,
                "examples": [{{"url": "x"}}],
            }},
            capabilities=frozenset({{Capability.LEASE}}),
        )

    def make(context, host):
        return "made"
"""

HEADER = "from cronstable.api import *\nSCHEMA = {'$id': 'urn:x', 'type': 'object', 'examples': [{}], " + (
    "'additionalProperties': False}\n"
)


def backend(name: str, module: str = "acme_riak") -> str:
    return BACKEND.format(name=name, module=module)


def load(environ: dict[str, str] | None = None, **kwargs: object) -> Plugins:
    return load_plugins(environ or {}, **kwargs)


def health(plugins: Plugins, name: str) -> PluginHealth:
    (one,) = [entry for entry in plugins.health if entry.plugin.name == name]
    return one


def error(plugins: Plugins, name: str) -> str:
    text = health(plugins, name).error
    assert text is not None
    assert not health(plugins, name).ok
    return text


def test_a_third_party_backend_is_in_the_catalogue_with_its_plugin(install) -> None:
    install("acme-riak", backend("riak"), version="1.4")
    plugins = load()
    provided = plugins.election_backends["riak"]
    assert provided.descriptor.factory == "acme_riak:make"
    assert str(provided.plugin) == "acme-riak (acme-riak 1.4)"
    assert health(plugins, "acme-riak") == PluginHealth(
        plugin=provided.plugin,
        ok=True,
        hooks=("cronstable_election_backends",),
        provides=("election backend:riak",),
    )


def test_an_unknown_hook_is_skipped_only_for_the_plugins_that_mark_it_as_optional(install) -> None:
    future = "\n    @hookimpl(optionalhook={})\n    async def cronstable_future(argument): ...\n"
    install("acme-alone", "    from cronstable.api import hookimpl" + future.format(True))
    install("acme-needy", backend("needy") + future.format(False))
    install("acme-riak", backend("riak") + future.format(True))
    plugins = load()
    assert health(plugins, "acme-alone").ok
    assert "unknown hook cronstable_future" in error(plugins, "acme-needy")
    assert health(plugins, "acme-riak").hooks == ("cronstable_election_backends",)
    assert "riak" in plugins.election_backends


def test_a_factory_is_imported_only_when_it_is_asked_for(install) -> None:
    install("acme-riak", backend("riak", module="acme_never_imported"))
    assert load().election_backends["riak"].descriptor.factory == "acme_never_imported:make"


@pytest.mark.parametrize(
    ("code", "cause"),
    [
        ("import acme_absent", "ModuleNotFoundError"),
        ("@hookimpl\ndef cronstable_elections(): ...", "unknown hook cronstable_elections; the hooks are cronstable_"),
        ("@hookimpl\ndef cronstable_services(settings): ...", "cronstable_services"),
        ("@hookimpl\ndef cronstable_check_config(): ...", "its signature is cronstable_check_config(config)"),
        ("@hookimpl\nasync def cronstable_services(): ...", "cronstable_services is async"),
        ("@hookimpl\nasync def cronstable_services():\n    yield 1", "cronstable_services is async"),
        ("@hookimpl(wrapper=True)\ndef cronstable_services():\n    return (yield)", "is a hook wrapper"),
        ("@hookimpl(hookwrapper=True)\ndef cronstable_check_config():\n    yield", "write wrapper=True"),
        ("VALUE = 1", "it implements no hook; mark its functions with cronstable.api.hookimpl"),
        ("def cronstable_services(): ...", "it implements no hook"),
        (
            "@hookimpl\ndef cronstable_services():\n    yield 7",
            "cronstable_services yielded a int, not a ServiceProvider",
        ),
        (
            "@hookimpl\ndef cronstable_services():\n    yield CliCommand(name='a', help='b', target='c:d')",
            "yielded a CliCommand, not a ServiceProvider",
        ),
        ("@hookimpl\ndef cronstable_services():\n    return 'web'", "a hook returned a str"),
        ("@hookimpl\ndef cronstable_services():\n    raise SystemExit(3)", "SystemExit: 3"),
        ("@hookimpl\ndef cronstable_services():\n    yield ServiceProvider()", "TypeError: "),
        (
            "@hookimpl\ndef cronstable_services():\n    yield ServiceProvider(name='a', factory='b:c', api=(4, 1))",
            "service a: it was written for plugin API 4.1, this host supports 3.1",
        ),
        (
            "@hookimpl\ndef cronstable_notifiers():\n"
            "    yield NotifierBackend(name='a', factory='b:c', schema={**SCHEMA, '$id': ''})",
            "notifier a: its schema has no $id",
        ),
        (
            "@hookimpl\ndef cronstable_notifiers():\n"
            "    yield NotifierBackend(name='a', factory='b:c', schema={**SCHEMA, 'examples': [3]})",
            "notifier a: example 0 of its schema is not valid: $: 3 is not of type 'object'",
        ),
        (
            "@hookimpl\ndef cronstable_config_fragments():\n"
            "    yield ConfigFragment(id='urn:f', schemas={'team': {'$ref': 'urn:other', 'examples': ['a']}})",
            "configuration fragment urn:f: the schema of team is not self-contained: $ref 'urn:other'",
        ),
    ],
)
def test_a_broken_plugin_is_listed_with_the_cause_and_breaks_nothing_else(install, code: str, cause: str) -> None:
    install("acme-bad", HEADER + code, name="bad", version="0.9")
    install("acme-riak", backend("riak"))
    plugins = load()
    assert cause in error(plugins, "bad")
    assert "riak" in plugins.election_backends
    (warning,) = [line for line in plugins.list_warnings() if "bad" in line]
    assert warning.startswith("plugin bad (acme-bad 0.9) cannot be used: ")


def test_a_plugin_with_one_bad_hook_is_not_used_at_all(install, tmp_path: Path) -> None:
    code = backend("riak") + "\n    @hookimpl\n    def cronstable_check_config(cfg):\n        raise RuntimeError\n"
    install("acme-riak", code)
    plugins = load()
    assert "cronstable_check_config" in error(plugins, "acme-riak")
    assert not plugins.election_backends
    assert list(plugins.check_config({})) == []


def test_a_hook_that_fails_midway_provides_nothing(install) -> None:
    install("acme-riak", backend("riak") + "\n    @hookimpl\n    def cronstable_services():\n        1 / 0\n")
    plugins = load()
    assert error(plugins, "acme-riak") == "ZeroDivisionError: division by zero (acme_riak.py, line 24)"
    assert health(plugins, "acme-riak").provides == ("election backend:riak",)
    assert not plugins.election_backends


def test_a_hook_may_return_a_list_or_nothing(install) -> None:
    code = """
        from cronstable.api import *

        @hookimpl
        def cronstable_cli_commands():
            return [CliCommand(name="acme-sync", help="Sync.", target="acme:sync")]

        @hookimpl
        def cronstable_services():
            return None

        @hookimpl
        def cronstable_check_config(config):
            return None
    """
    install("acme-list", code)
    plugins = load()
    assert health(plugins, "acme-list").ok
    assert list(plugins.cli_commands) == ["acme-sync"]
    assert list(plugins.check_config({})) == []


def test_two_entry_points_to_one_module_are_refused_by_name(install) -> None:
    install("acme-riak", backend("riak"), name="first")
    install("acme-again", "VALUE = 1", name="second", target="acme_riak")
    plugins = load()
    assert health(plugins, "first").ok
    assert "already loaded as acme-riak:first" in error(plugins, "second")


@pytest.mark.parametrize("hook", ["cronstable_services(settings)", "cronstable_elections()"], ids=["pluggy", "ours"])
def test_a_plugin_that_failed_validation_does_not_stay_registered(install, hook: str) -> None:
    install("acme-bad", f"{HEADER}@hookimpl\ndef {hook}: ...", name="first")
    install("acme-again", "VALUE = 1", name="second", target="acme_bad")
    plugins = load()
    assert error(plugins, "second") == error(plugins, "first").replace("acme-bad:first", "acme-again:second")


@pytest.mark.parametrize("between", [(), ("acme-middle",)], ids=["adjacent", "apart"])
def test_two_third_parties_of_one_backend_are_both_refused(install, between: tuple[str, ...]) -> None:
    install("acme-a", backend("riak"), version="1.0")
    for name in between:
        install(name, backend("other"))
    install("acme-z", backend("riak"), version="2.0")
    plugins = load()
    for name in ("acme-a", "acme-z"):
        assert "election backend 'riak' is provided by acme-a (acme-a 1.0) and acme-z (acme-z 2.0)" in error(
            plugins, name
        )
    assert list(plugins.election_backends) == ["other" for _ in between]


def test_all_of_three_providers_are_named(install) -> None:
    for name in ("acme-a", "acme-b", "acme-c"):
        install(name, backend("riak"))
    assert "acme-a (acme-a 1.0), acme-b (acme-b 1.0) and acme-c (acme-c 1.0)" in error(load(), "acme-b")


def test_one_plugin_that_provides_a_name_twice_is_refused(install) -> None:
    descriptor = "NotifierBackend(name='a', factory='b:c')"
    install("acme-twice", HEADER + f"@hookimpl\ndef cronstable_notifiers():\n    return [{descriptor}, {descriptor}]")
    assert "notifier 'a' is provided by acme-twice (acme-twice 1.0) twice" in error(load(), "acme-twice")


def test_two_owners_of_one_key_are_both_refused(install) -> None:
    for name in ("acme-a", "acme-b"):
        fragment = f"ConfigFragment(id='urn:{name}', schemas={{'jobs[].team': {{'type': 'boolean'}}}})"
        install(name, HEADER + f"@hookimpl\ndef cronstable_config_fragments():\n    yield {fragment}")
    plugins = load()
    assert "configuration key 'jobs[].team' is provided by acme-a" in error(plugins, "acme-a")
    assert plugins.fragments == ()


def test_disabled_plugins_are_listed_and_provide_nothing(install) -> None:
    install("acme-riak", "raise RuntimeError('imported')")
    plugins = load({"CRONSTABLE_DISABLED_PLUGINS": " acme-riak , ,ghost"})
    one = health(plugins, "acme-riak")
    assert (one.ok, one.disabled, one.error) == (False, True, None)
    assert "CRONSTABLE_DISABLED_PLUGINS names 'ghost', which is not an installed plugin" in plugins.list_warnings()


def test_the_trace_shows_what_was_found_imported_and_given(install) -> None:
    install("acme-riak", backend("riak"))
    install("acme-bad", "import acme_absent", name="bad")
    install("acme-off", "VALUE = 1", name="off")
    out, readings = io.StringIO(), iter(range(1000))
    load(
        {"CRONSTABLE_TRACE_PLUGINS": "1", "CRONSTABLE_DISABLED_PLUGINS": "off"},
        timer=lambda: next(readings) / 1000,
        trace_to=out,
    )
    lines = out.getvalue().splitlines()
    assert "cronstable plugins: acme-riak (acme-riak 1.0): imported acme_riak in 1.0 ms" in lines
    assert "cronstable plugins:   cronstable_election_backends: election backend:riak" in lines
    assert "cronstable plugins: bad (acme-bad 1.0): not imported" in lines
    assert (
        "cronstable plugins:   cannot be used: ModuleNotFoundError: No module named 'acme_absent' (acme_bad.py, line 1)"
        in lines
    )
    assert "cronstable plugins: off (acme-off 1.0): disabled by CRONSTABLE_DISABLED_PLUGINS" in lines


@pytest.mark.parametrize("value", [None, "", "0"])
def test_nothing_is_printed_without_the_trace(install, capsys: pytest.CaptureFixture[str], value: str | None) -> None:
    install("acme-bad", "import acme_absent")
    load({} if value is None else {"CRONSTABLE_TRACE_PLUGINS": value})
    assert capsys.readouterr() == ("", "")


def test_a_missing_backend_is_explained_by_the_broken_plugin_that_yielded_it(install) -> None:
    install("acme-riak", backend("riak") + "\n    @hookimpl\n    def cronstable_services():\n        1 / 0\n")
    assert load().explain_missing("election backend", "riak") == (
        "plugin acme-riak (acme-riak 1.0) provides it but cannot be used: "
        "ZeroDivisionError: division by zero (acme_riak.py, line 24)"
    )


def test_a_missing_backend_is_explained_by_a_plugin_that_failed_early(install) -> None:
    install("acme-riak", "import acme_absent")
    assert load().explain_missing("election backend", "riak") == (
        "it may come from a plugin that cannot be used: "
        "acme-riak (acme-riak 1.0): ModuleNotFoundError: No module named 'acme_absent' "
        "(acme_riak.py, line 1)"
    )


@pytest.fixture
def known_kv(monkeypatch: pytest.MonkeyPatch) -> None:
    """Add a hint for a distribution that is never installed."""
    monkeypatch.setattr(hints, "PROVIDERS", {("election backend", "kv"): "cronstable-kv"})
    monkeypatch.setattr(hints, "PATHS", {"cluster.kvKey": "cronstable-kv"})


@pytest.mark.usefixtures("known_kv")
def test_a_known_backend_is_explained_by_its_broken_distribution(install) -> None:
    install("cronstable-kv", "import acme_absent", name="kv", version="2.3")
    assert load().explain_missing("election backend", "kv") == (
        "plugin kv (cronstable-kv 2.3) provides it but cannot be used: "
        "ModuleNotFoundError: No module named 'acme_absent' "
        "(cronstable_kv.py, line 1)"
    )


@pytest.mark.usefixtures("known_kv")
def test_a_known_backend_that_is_not_installed_is_explained_by_an_install_line(install) -> None:
    install("acme-riak", "import acme_absent")
    assert INSTALL_KV.fullmatch(load().explain_missing("election backend", "kv"))


@pytest.mark.usefixtures("known_kv")
def test_a_known_key_that_is_not_installed_is_explained_by_an_install_line() -> None:
    explained = load().explain_missing(KEY, "cluster.kvKey")
    assert INSTALL_KV.fullmatch(explained)


@pytest.mark.usefixtures("known_kv")
def test_a_known_backend_that_is_disabled_is_explained_by_the_variable(install) -> None:
    install("cronstable-kv", "VALUE = 1", name="kv")
    assert load({"CRONSTABLE_DISABLED_PLUGINS": "kv"}).explain_missing("election backend", "kv") == (
        "plugin kv (cronstable-kv 1.0) provides it but is disabled by CRONSTABLE_DISABLED_PLUGINS"
    )


def test_an_unknown_backend_may_come_from_a_disabled_plugin(install) -> None:
    install("acme-riak", "VALUE = 1")
    install("acme-b", "VALUE = 1")
    assert load({"CRONSTABLE_DISABLED_PLUGINS": "acme-riak,acme-b"}).explain_missing("election backend", "riak") == (
        "it may come from a plugin that CRONSTABLE_DISABLED_PLUGINS disables: "
        "acme-b (acme-b 1.0) and acme-riak (acme-riak 1.0)"
    )


def test_an_unknown_backend_has_no_explanation() -> None:
    nobody = Plugins({}, {}, {}, {}, {}, (), ())
    assert nobody.explain_missing("election backend", "riak") is None


def provided_by(module: str) -> Provided[str]:
    return Provided("riak", PluginInfo("riak", "acme-riak", "1.0", module, builtin=False))


def test_a_factory_is_loaded_by_its_name(install) -> None:
    module = install("acme-riak", "class A:\n    @staticmethod\n    def make(context, host):\n        return 'made'")
    assert load_factory(f"{module}:A.make", provided_by(module))(None, None) == "made"


@pytest.mark.parametrize(
    ("code", "target", "cause"),
    [
        ("import acme_absent", "acme_riak:make", "acme_riak:make did not load: ModuleNotFoundError"),
        ("raise SystemExit(1)", "acme_riak:make", "acme_riak:make did not load: SystemExit: 1"),
        ("VALUE = 1", "acme_riak:make", "acme_riak:make did not load: AttributeError"),
        ("make = 1", "acme_riak:make", "acme_riak:make is not callable"),
    ],
)
def test_a_factory_that_does_not_load_names_distribution_version_and_cause(
    install, code: str, target: str, cause: str
) -> None:
    module = install("acme-riak", code)
    with pytest.raises(PluginError) as raised:
        load_factory(target, provided_by(module))
    assert str(raised.value).startswith("plugin riak (acme-riak 1.0) cannot be used: ")
    assert cause in str(raised.value)
