"""``${VAR}`` as a number, a length of time, a switch or a choice."""

import json

import pytest
import yaml
from jsonschema import Draft202012Validator
from msgspec import structs

from cronstable.config import compose_schema, format_findings, load
from cronstable.config.schema import compose
from cronstable.config.typed_variables import _list_stand_ins, _takes_no_free_text, allow_variables
from cronstable.config.validation.validate import Validator
from cronstable.plugin.descriptors import ConfigFragment
from cronstable.plugin.manager import PluginInfo, Provided, load_plugins
from cronstable_daemon.cli.main import run

JOB = "jobs:\n  - name: a\n    command: work\n    schedule: '@daily'\n    "
VALUES = [
    ("enabled: ${V}", "off"),
    ("executionTimeout: ${V}", "1h30m"),
    ("executionTimeout: ${V}m", "5"),
    ("executionTimeout: ${V}", "null"),
    ("killTimeout: ${V}", " 2.5\r"),
    ("successExitCodes: [3, '${V}']", "24"),
    ("concurrencyPolicy: ${V}", "Forbid"),
    ("onFailure: {retry: {maximumRetries: '${V}'}}", "3"),
    ("monitor:\n      url: {value: 'http://127.0.0.1/a'}\n      start: ${V}", "false"),
    ("\ndefaults:\n  captureStdout: ${V}", "1"),
    ("\ncluster: {backend: shelf, shelf: {place: left, ttl: '${V}'}}", "20"),
    ("\ncluster: {backend: shelf, shelf: {place: left}, catchUp: {window: '${V}'}}", "auto"),
]


def load_text(folder, text, plugins, *, offline=False, **environ):
    (folder / "c.yaml").write_text(text)
    return load(str(folder / "c.yaml"), plugins=plugins, environ=environ, hostname="h", now=0, offline=offline)


@pytest.mark.parametrize(("line", "value"), VALUES)
def test_a_variable_or_its_default_counts_as_the_written_value(load_files, line, value):
    written = load_files(JOB + line.replace("${V}", value)).config
    by_default = load_files(JOB + line.replace("${V}", f"${{V:-{value.strip()}}}")).config
    for config in load_files(JOB + line, environ={"V": value}).config, by_default:
        assert config.jobs[0].options.raw == written.jobs[0].options.raw
        assert (config.job_set_id, config.cluster) == (written.job_set_id, written.cluster)


@pytest.mark.parametrize(
    ("line", "value", "message"),
    [
        ("enabled: ${V}", "maybe", "must be true or false, not `maybe`"),
        ("enabled: ${V}", "${OTHER}", "must be true or false"),
        ("enabled: ${V}", None, "is not set"),
        ("executionTimeout: ${V}", "0", "must be more than 0"),
        ("executionTimeout: ${V}", "", "is empty"),
        ("concurrencyPolicy: ${V}", "forbid", "did you mean `Forbid`"),
        ("memoryLimit: ${V}", "much", "memoryLimit"),
    ],
)
def test_a_bad_value_gets_one_finding_that_names_the_variable(load_files, line, value, message):
    result = load_files(JOB + line, environ={} if value is None else {"V": value})
    assert (result.config, [each.line for each in result.findings]) == (None, [5])
    assert message in (text := format_findings(result.findings, "text"))
    assert "the variable V" in text


def test_a_finding_does_not_quote_a_secret_variable(load_files):
    (finding,) = load_files(JOB + "enabled: ${DB_PASSWORD}", environ={"DB_PASSWORD": "hunter2"}).findings
    assert finding.message == "must be true or false, not [redacted]"


def test_a_job_that_a_variable_disables_needs_no_other_variable(load_files):
    result = load_files(JOB + "enabled: ${ON}\n    killTimeout: ${V}", environ={"ON": "no"})
    assert not result.config.jobs[0].options.enabled


@pytest.mark.parametrize("line", dict(VALUES))
def test_offline_validation_and_an_editor_need_no_value(tmp_path, plugins, line):
    config = load_text(tmp_path, JOB + line, plugins, offline=True).config
    assert (len(config.jobs), [gap.is_unset for gap in config.gaps]) == (1, [True])
    Draft202012Validator(allow_variables(compose_schema(plugins))).validate(yaml.safe_load(JOB + line))


def test_the_published_schema_still_refuses_other_text(capsys):
    assert run(["schema"]) == 0
    editor = Draft202012Validator(json.loads(capsys.readouterr().out))
    for key in "enabled", "killTimeout", "priority":
        verdicts = [editor.is_valid(yaml.safe_load(f"{JOB}{key}: {text}")) for text in ("${V:-1}", "$V", "soon")]
        assert verdicts == [True, False, False]


@pytest.mark.parametrize(
    ("schema", "text", "value"),
    [
        ({"$ref": "#/$defs/port"}, "25", 25),
        ({"anyOf": [{"type": "integer"}, {"type": "null"}]}, "25", 25),
        ({"enum": [1, 2]}, "2", 2),
        ({"type": "string", "pattern": "^a"}, "a$$", "a$$"),
        ({"type": ["string", "integer"]}, "7", 7),
        ({"type": ["string", "integer"]}, "007", "007"),
        ({}, "7", "7"),
    ],
)
def test_the_key_of_a_plugin_gets_the_type_of_its_schema(tmp_path, plugins, schema, text, value):
    section = {"$id": "https://example.org/a", "$defs": {"port": {"type": "integer"}}, "properties": {"n": schema}}
    fragment = ConfigFragment(id="https://example.org/acme", schemas={"acme": {"type": "object", **section}})
    provided = Provided(fragment, PluginInfo("acme", "acme", "1.0", "acme", builtin=False))
    plugins = structs.replace(plugins, fragments=(*plugins.fragments, provided))
    assert load_text(tmp_path, "acme:\n  n: ${V}", plugins, V=text).config.sections["acme"] == {"n": value}
    Draft202012Validator(allow_variables(compose_schema(plugins))).validate({"acme": {"n": "${V}"}})


def test_every_typed_key_of_every_plugin_has_a_stand_in():
    rules = [Validator(compose(load_plugins({}))).rule]
    for rule in rules:
        rules += filter(None, [*rule.props.values(), rule.items, rule.extra])
        if _takes_no_free_text(rule.schema):
            assert list(_list_stand_ins(rule)), rule.schema


@pytest.mark.parametrize(("command", "key"), [(["next", "a"], "utc"), (["simulate"], "enabled")])
def test_a_command_computes_nothing_from_a_stand_in(tmp_path, capsys, command, key):
    (tmp_path / "c.yaml").write_text(f"{JOB}{key}: ${{NOT_SET}}")
    assert run([*command, "-c", str(tmp_path / "c.yaml")]) != 0
    assert "NOT_SET is not set" in capsys.readouterr().err
