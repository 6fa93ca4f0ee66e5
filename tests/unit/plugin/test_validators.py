"""The order of validators, their wrappers, and the plugin that each problem names."""

import pytest

from cronstable.api import Problem
from cronstable.plugin.manager import load_plugins

pytestmark = pytest.mark.usefixtures("no_builtins")

WRAPPER = "wrapper=True"


@pytest.fixture
def add(install):
    """Install a distribution with one validator. ``P(text)`` makes a problem, and ``|`` separates the lines."""

    def add(name, options="", body=None, arguments="config"):
        lines = (body or f"yield P({name!r})").replace(" | ", "\n    ")
        header = "from cronstable.api import *\nP = lambda text: Problem((), text)\n"
        install(name, f"{header}@hookimpl({options})\ndef cronstable_check_config({arguments}):\n    {lines}")

    return add


def check(config=None):
    plugins = load_plugins({})
    assert list(plugins.list_warnings()) == []
    return [f"{plugin.name}: {problem.message}" for plugin, problem in plugins.check_config(config or {})]


def failed(name, cause):
    return f"{name}: the check of plugin {name} ({name} 1.0) failed: {cause}"


@pytest.mark.parametrize(
    ("first", "last", "order"),
    [("", "", "va vb vc vd"), ("vc", "va", "vc vb vd va"), ("vc vd", "va vb", "vc vd va vb")],
)
def test_validators_run_by_name_unless_they_ask_for_a_place(add, first, last, order):
    for name in ("vc", "va", "vd", "vb"):
        add(name, f"tryfirst={name in first}, trylast={name in last}")
    assert check() == [f"{name}: {name}" for name in order.split()]


def test_two_plugins_can_yield_the_same_object(add):
    for name in ("va", "vb"):
        add(name, body="yield config['shared']")
    assert check({"shared": Problem((), "same")}) == ["va: same", "vb: same"]


@pytest.mark.parametrize(
    ("body", "cause", "before"),
    [
        ("yield config['absent']", "KeyError: 'absent' (vb.py, line 5)", []),
        ("raise SystemExit('bye')", "SystemExit: bye (vb.py, line 5)", []),
        ("raise StopIteration('end')", "StopIteration: end (vb.py, line 5)", []),
        ("yield P('kept') | yield 'a text'", "it yielded a str, not a Problem", ["vb: kept"]),
        ("return 5", "a hook returned a int; it must yield, or return a list", []),
    ],
)
def test_a_failure_names_its_plugin_and_loses_no_problem(add, body, cause, before):
    add("va")
    add("vb", body=body)
    add("vc", body="return [P('vc')]")
    add("vd", body="return None")
    found = [line.replace("PluginError: ", "") for line in check()]
    assert found == ["va: va", *before, failed("vb", cause), "vc: vc"]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("return (yield)", ["va: va", "vc: vc"]),
        ("return [*(yield), [P(config['why'])]]", ["va: va", "vc: vc", "vb: mine"]),
        ("return (yield)[1:]", ["vc: vc"]),
        ("return [p for each in (yield) for p in each if p.message != 'vc']", ["va: va"]),
        ("return [(P(p.message * 2) for p in each) for each in (yield)]", ["vb: vava", "vb: vcvc"]),
    ],
)
def test_a_wrapper_changes_the_results_and_owns_only_its_new_problems(add, body, expected):
    add("va")
    add("vb", WRAPPER, body)
    add("vc")
    assert check({"why": "mine"}) == expected


def test_the_first_wrapper_is_the_outermost(add):
    for name, options in (("va", WRAPPER), ("vb", WRAPPER), ("vc", f"{WRAPPER}, tryfirst=True")):
        add(name, options, f"return [*(yield), [P({name!r})]]", arguments="")
    assert check() == ["vb: vb", "va: va", "vc: vc"]


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        ("1 / 0 | yield", "ZeroDivisionError"),
        ("yield | raise SystemExit(3)", "SystemExit: 3"),
        ("return | yield", "did not yield"),
        ("yield | yield", "second yield"),
        ("(yield)[0].clear() | 1 / 0", "ZeroDivisionError"),
        ("yield", "it must pass the results on"),
        ("yield | return 5", "returned a int"),
        ("yield | return [['a text']]", "a str, not a Problem"),
    ],
)
def test_a_failing_wrapper_names_its_plugin_and_loses_no_problem(add, body, cause):
    add("va", WRAPPER, "return (yield)")
    add("vb", WRAPPER, body)
    add("vc")
    kept, failure = check()
    assert kept == "vc: vc"
    assert failure.startswith(failed("vb", ""))
    assert cause in failure


def test_a_wrapper_cannot_hide_a_failure(add):
    add("va", WRAPPER, "yield | return []")
    add("vb", body="raise KeyError(1)")
    ((plugin, problem),) = load_plugins({}).check_config({})
    assert plugin.name == "vb"
    assert "CRONSTABLE_DISABLED_PLUGINS=vb" in problem.hint


def test_the_validator_of_a_broken_plugin_is_not_called(add):
    add("va", WRAPPER, "return []")
    add("vb")
    plugins = load_plugins({})
    assert "generator" in plugins.health[0].error
    assert [plugin.name for plugin, _ in plugins.check_config({})] == ["vb"]


def test_the_wrapper_of_the_reference_turns_advisories_into_errors(add, install, repo):
    page = (repo / "docs/reference/plugin-validators.md").read_text(encoding="utf-8")
    section = page.split("### Order and wrappers")[1]
    install("strict", section.split("```")[1].removeprefix("python"))
    add("va", body="return [Problem((), 'any', severity) for severity in Severity]")
    found = [(plugin.name, problem.severity) for plugin, problem in load_plugins({}).check_config({})]
    assert found == [("va", "error"), ("strict", "error"), ("va", "note")]
