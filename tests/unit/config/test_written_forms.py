"""``environment`` as a map, and top-level keys that hold anchors."""

import itertools

import pytest
import yaml
from jsonschema import Draft202012Validator

from cronstable.config import compose_schema

FILE = """\
sharedDefaults: {environment: %s}
defaults: {environment: %s}
jobs:
  - {name: a, command: work, schedule: "@daily", environment: %s}
"""
LAYERS = [
    ("{A: a, B: 010, C: {fromFile: key}}", "[{key: A, value: a}, {key: B, value: 010}, {key: C, fromFile: key}]"),
    ("{A: {fromFile: key}, env_file: x}", "[{key: A, fromFile: key}, {key: env_file, value: x}]"),
    ("{C: '${WHO}', D: true}", "[{key: C, value: '${WHO}'}, {key: D, value: true}]"),
]  # fmt: skip


def test_both_forms_merge_alike_and_give_one_job_set_id(load_files, tmp_path):
    configs = []
    for forms in itertools.product(*LAYERS):
        configs.append(load_files({"cronstable.yaml": FILE % forms, "key": "sesame"}, environ={"WHO": "ann"}).config)
    assert len({config.job_set_id for config in configs}) == 1
    for options in (config.jobs[0].options for config in configs):
        assert options.environment == (("B", "010"), ("C", "ann"), ("env_file", "x"), ("D", "true"))
        assert options.secret_files == (("A", str(tmp_path / "key")),)


def test_a_secret_is_masked_until_a_text_replaces_it(load_files):
    text = FILE % ("{A: {value: one}, B: {fromEnvVar: WHO}}", "{C: {value: two}}", "{C: plain}")
    options = load_files(text, environ={"WHO": "a$$n"}).config.jobs[0].options
    assert dict(options.environment) == {"A": "one", "B": "a$$n", "C": "plain"}
    assert options.masked_variables == ("A", "B")


@pytest.mark.parametrize(
    ("variables", "path"),
    [("{A: {fromFile: gone}}", "A.fromFile"), ("{A: '${NO}'}", "A"), ("{A: {fromEnvVar: NO}}", "A"), ("{A: }", "A")],
)
def test_an_error_is_in_the_layer_that_has_the_variable(load_files, errors, variables, path):
    result = load_files(FILE % ("{Z: z}", variables, "[{key: Y, value: y}]"))
    assert errors(result) == [("cronstable.yaml", 2, f"defaults.environment.{path}")]


ANCHORS = """\
x-note: "${NOT_SET} is never read"
x-app: &app
  schedule: "@daily"
  environment: &variables {A: a, B: {fromEnvVar: B}}
jobs:
  - <<: *app
    name: a
    command: work
  - {<<: *app, name: b, command: work, environment: {<<: *variables, A: b}}
"""


def test_keys_with_x_only_hold_anchors(load_files, plugins):
    result = load_files(ANCHORS, environ={"B": "b"})
    assert result.findings == ()
    assert [dict(job.options.environment) for job in result.config.jobs] == [{"A": "a", "B": "b"}, {"A": "b", "B": "b"}]
    assert Draft202012Validator(compose_schema(plugins)).is_valid(yaml.safe_load(ANCHORS))


def test_such_a_key_is_unknown_below_the_top_and_moves_no_position(load_files, errors):
    result = load_files(ANCHORS.replace("name: a", "name: a\n    x-own: 1") + "typo: 1\n", environ={"B": "b"})
    assert errors(result) == [("cronstable.yaml", 8, "jobs[0].x-own"), ("cronstable.yaml", 11, "typo")]
