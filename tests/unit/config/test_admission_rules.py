"""The loader builds the plugins' admission rules from the whole configuration."""

from dataclasses import replace
from zoneinfo import ZoneInfo

import pytest
from jsonschema import Draft202012Validator

from cronstable.api import InvalidSettings, Problem, RuleProvider, RuleScope, definitions, parse_schedule
from cronstable.config import compose_schema, format_findings
from cronstable.model.fingerprint import hash_job
from cronstable.model.job_rules import NO_RULES
from cronstable.plugin.errors import PluginError
from cronstable.plugin.validate import check
from tests.rule_plugins import use_factory

PLAIN = "jobs:\n  - {name: a, command: x, schedule: '@daily'}\n"
GATED = PLAIN + "  - {name: b, command: x, schedule: '@daily', gate: one}\n"
UNSCHEDULED = PLAIN + "  - {name: b, command: x, gate: one}\n"


class Rule:
    def __init__(self, context=None, scope=None):
        self.scope = scope or RuleScope(("a",))

    def get_scope(self, job):
        return self.scope if "gate" in job.options.raw else None

    def decide(self, request, view):
        raise NotImplementedError


@pytest.fixture
def load(load_files, monkeypatch):
    def run(files, factory=Rule, path="cronstable.yaml", **provider):
        return replace(load_files, plugins=use_factory(monkeypatch, factory, **provider))(files, path=path)

    return run


def fail_with(error):
    def factory(context):
        raise error

    return factory


def test_the_factory_runs_only_if_one_of_its_keys_is_used(load, load_files):
    config = load(PLAIN, fail_with(RuntimeError())).config
    assert config.rules is NO_RULES
    assert config.job_set_id == load_files(PLAIN).config.job_set_id
    for text in (GATED, PLAIN + "gates: {x: 1}", PLAIN + "defaults: {gate: one}"):
        assert load(text, fail_with(RuntimeError())).config is None
    assert load(PLAIN, fail_with(RuntimeError()), keys=()).config is None


def test_the_rule_is_kept_with_its_scope_for_each_job(load):
    rules = load(GATED).config.rules
    assert dict(rules.scopes) == {"b": (RuleScope(("a",)),)}
    assert [each.name for each in rules.by_job["b"]] == ["gate"]


@pytest.mark.parametrize(
    ("factory", "words"),
    [
        (fail_with(KeyError("x")), "plugin acme (acme-rule 1.0) failed: KeyError: 'x' ("),
        (fail_with(SystemExit(3)), "failed: SystemExit: 3"),
        (fail_with(InvalidSettings([Problem(("gates", "x"), "is wrong")])), "yaml:4:9  gates.x  is wrong"),
        (fail_with(InvalidSettings([])), "refuses the configuration"),
        (lambda _: None, "returned a NoneType, not an AdmissionRule"),
        (lambda _: Rule(scope="all"), "returned a str, not a RuleScope"),
        (lambda _: Rule(scope=RuleScope(("z",))), "the unknown job 'z'"),
        (lambda _: Rule(scope=RuleScope("a")), "parents must be a tuple"),
        (lambda context: context.set_schedule("a", context.jobs["b"]), "'a' has a schedule already"),
        (lambda context: (context.set_definition("b", {"x": {1}}), Rule())[1], "not JSON serializable"),
    ],
)
def test_a_factory_that_fails_refuses_the_configuration(load, factory, words):
    result = load(GATED + "gates: {x: 1}", factory)
    assert result.config is None
    assert words in format_findings(result.findings)


def test_the_factory_sees_all_files_and_its_problems_are_located_in_them(load, errors):
    def factory(context):
        assert (list(context.jobs), context.sections) == (["a", "b", "tab.crontab:1"], {"gates": {"x": 1}})
        assert (context.election, context.has_state) == (None, False)
        assert [context.is_written(job, "gate") for job in context.jobs] == [False, True, False]
        for job in context.jobs:
            context.report(Problem(("gate",), "is wrong"), job)
        context.report(Problem(("gates", "x"), "is wrong"))
        return Rule()

    files = {
        "d/a.yaml": "include: [../base.yaml]\n" + GATED,
        "base.yaml": "defaults:\n  gate: two\n",
        "d/b.yaml": "gates:\n  x: 1\n",
        "d/tab.crontab": "@daily true\n",
    }
    result = load(files, factory, path="d")
    assert errors(result) == [
        ("d/../base.yaml", 2, "defaults.gate"),
        ("d/a.yaml", 4, "jobs[1].gate"),
        ("d/b.yaml", 2, "gates.x"),
        ("d/tab.crontab", 1, ""),
    ], format_findings(result.findings)
    assert {finding.owner for finding in result.findings} == {"acme-rule"}


def test_a_supplied_schedule_brings_its_zone(load):
    def factory(context):
        assert [job for job in context.jobs if context.lacks_schedule(job)] == ["b"]
        context.set_schedule("b", parse_schedule("0 9 * * *", job_name="b", zone=ZoneInfo("Asia/Tokyo")))
        return Rule()

    job = load(UNSCHEDULED, factory, schedule_key="jobs[].gate").config.jobs[1]
    assert (job.schedule.next_after(1), job.options.timezone) == (86_400, "Asia/Tokyo")


@pytest.mark.parametrize("schedule_key", ["", "jobs[].gate"])
def test_a_job_that_gets_no_schedule_is_refused(load, schedule_key):
    (finding,) = load(UNSCHEDULED, schedule_key=schedule_key).findings
    assert (finding.line, finding.path, finding.message) == (3, ("jobs", 1), "`schedule` is missing")


def test_the_published_schema_needs_a_schedule_or_the_key_that_replaces_it(monkeypatch):
    schema = Draft202012Validator(compose_schema(use_factory(monkeypatch, Rule, schedule_key="jobs[].gate")))
    cases = ({}, {"gate": "x"}, {"schedule": "@daily"})
    assert [schema.is_valid({"jobs": [{"name": "a", "command": "x", **keys}]}) for keys in cases] == [False, True, True]


def test_the_keys_count_in_the_id_but_do_not_void_stored_retries(load):
    one, two = load(GATED).config, load(GATED.replace("one", "two")).config
    assert one.job_set_id != two.job_set_id
    assert hash_job(one.jobs[1]) == hash_job(two.jobs[1])


def test_a_literal_secret_in_a_key_stays_out_of_the_id_and_the_definition(load):
    one, two = (load(GATED.replace("one", f"{{value: {secret}}}")).config for secret in ("sesame", "hunter2"))
    assert one.job_set_id == two.job_set_id
    assert "sesame" not in str([definition.keys for _, definition in definitions(one.jobs)])


def test_without_the_flow_plugin_its_keys_name_it(load_files):
    result = load_files("pools: {}\ndefaults: {pool: p}\n" + PLAIN + "  - {name: b, command: x, after: a}\n")
    assert [finding.path[-1] for finding in result.findings] == ["pools", "pool", "after"]
    assert all(finding.hint.startswith("cronstable-flow provides it; install it") for finding in result.findings)


@pytest.mark.parametrize(
    "keys",
    [
        {"keys": {"pools"}},
        {"keys": frozenset({"cluster.pools"})},
        {"keys": frozenset({"pools"}), "schedule_key": "pools"},
        {"schedule_key": "jobs[].after"},
    ],
)
def test_a_provider_with_wrong_keys_is_refused(keys):
    with pytest.raises(PluginError, match="it must be"):
        check(RuleProvider(name="gate", factory="a:b", **keys))
