"""Broken factories, required plugins and validators of all jobs, as the command line shows them."""

import json
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from cronstable.config import format_findings
from cronstable.config.plugin_uses import import_used
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.cli.plugins import plugins_command

HEADER = """
from cronstable.api import *
S = {"$id": "urn:acme", "type": "object", "additionalProperties": False, "examples": [{}]}
K = {"name": "acme", "factory": "acme_impl:make"}
def parse(section):
    import acme_client
@hookimpl
def cronstable_config_fragments():
    yield ConfigFragment(id="urn:keys", schemas={"jobs[].mine": {"type": "boolean"}})
"""
JOB = "jobs: [{name: a, command: x, schedule: '@daily', %s}]"
REPORT = "{report: {acme: {}}}"
NOTIFIER = "notifiers", "NotifierBackend(**K, schema=S)"
RUNNER_JOB = "jobs: [{name: a, acme: {}, schedule: '@daily'}]"
PARSED = {
    "election": ("election_backends", "ElectionBackend(**K, schema=S)", "cluster: {backend: acme, acme: {}}"),
    "store": ("state_stores", "StateStoreBackend(**K, schema=S)", "state: {backend: acme, acme: {}}"),
    "service": ("services", "ServiceProvider(**K, section='acme', schema=S)", "acme: {}"),
    "logs": ("log_stores", "LogStoreBackend(**K, section='acme', schema=S)", "acme: {}"),
    "runner": ("runners", "RunnerBackend(**K, schema=S)", RUNNER_JOB),
    "notify": (*NOTIFIER, f"notify: {REPORT}"),
}
USES = {
    **PARSED,
    "lifespan": (
        "runners",
        "RunnerBackend(name='acme', factory='os:stat', lifespan=K['factory'], schema=S)",
        RUNNER_JOB,
    ),
    "observer": ("run_observers", "ObserverProvider(**K, key='mine')", JOB % "mine: true"),
    "calendar": ("calendar_sources", "CalendarSource(**K, schema=S)", "calendars: {c: {acme: {}}}"),
    "rule": (
        "admission_rules",
        "RuleProvider(**K, keys=frozenset({'jobs[].mine'}), schedule_key='jobs[].mine')",
        "jobs: [{name: a, command: x, mine: true}, {name: b, command: x, mine: true}]",
    ),
    "defaults": (*NOTIFIER, f"defaults: {{onFailure: {REPORT}}}\n" + JOB % ""),
    "onLate": (*NOTIFIER, JOB % f"sla: {{lateAfterSeconds: 60}}, onLate: {REPORT}"),
    **{key: (*NOTIFIER, JOB % f"{key}: {REPORT}") for key in ("alert", "onSuccess", "onPermanentFailure")},
    "required": (*NOTIFIER, "requiredPlugins: [acme-dist]"),
}


@pytest.fixture(autouse=True)
def _enter_folder(tmp_path, monkeypatch):
    (tmp_path / "conf").mkdir()
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def add(install):
    def add(hook, descriptor, factory="import acme_client", version="1.0"):
        code = f"{HEADER}@hookimpl\ndef cronstable_{hook}():\n    yield {descriptor}"
        install("acme-dist", code, name="acme", version=version)
        if factory is not None:
            Path("installed/acme-dist/acme_impl.py").write_text(factory)

    return add


def validate(text, *, offline=False):
    """Return whether a file is valid that has ``text`` from its second line on, and the findings."""
    Path("conf/a.yaml").write_text(f"\n{text}\n")
    result = import_used(load_once("conf", offline=offline), offline=offline)
    return result.config is not None, format_findings(result.findings)


def read_listed_error():
    row = json.loads(CliRunner().invoke(plugins_command, ["--json"]).stdout)[-1]
    assert row["ok"] == (row["error"] is None)
    return row["error"]


def assert_library_is_missed(text):
    is_valid, findings = validate(text)
    assert not is_valid
    (line,) = [line for line in findings.splitlines() if "No module named 'acme_client'" in line]
    assert line.startswith("conf/a.yaml:2:")
    assert "acme-dist 1.0" in line
    is_valid, findings = validate(text, offline=True)
    assert is_valid, findings
    assert findings.count("skipped the library acme_client") == 1


@pytest.mark.parametrize(("hook", "descriptor", "text"), USES.values(), ids=USES)
def test_a_missing_library_is_an_error_where_the_plugin_is_used(add, hook, descriptor, text):
    add(hook, descriptor)
    assert validate(JOB % "")[0]
    assert_library_is_missed(text)
    assert "acme_client" in read_listed_error()


@pytest.mark.parametrize(("hook", "descriptor", "text"), PARSED.values(), ids=PARSED)
def test_a_library_that_parse_imports_is_named_too(add, hook, descriptor, text):
    add(hook, descriptor.replace("**K", "**K, parse=parse"))
    assert_library_is_missed(text)


def test_offline_validation_skips_the_sdk_of_sentry(monkeypatch):
    monkeypatch.setitem(sys.modules, "sentry_sdk", None)
    text = JOB % "alert: {report: {sentry: {dsn: {value: 'https://a@example.org/1'}}}}"
    assert not validate(text)[0]
    assert "skipped the library sentry_sdk" in validate(text, offline=True)[1]


@pytest.mark.parametrize(
    ("factory", "cause"),
    [
        (None, "No module named 'acme_impl'"),
        ("print('noise')", "no attribute 'make'"),
        ("make = 1", "is not callable"),
        ("def make(:", "SyntaxError"),
        ("from yaml import Absent", "cannot import name 'Absent' from 'yaml'"),
        ("raise SystemExit(0)", "SystemExit"),
        ("from cronstable.api import Absent", "cannot import name 'Absent'"),
    ],
)
def test_a_mistake_of_the_plugin_is_an_error_even_offline(add, factory, cause):
    add(*NOTIFIER, factory)
    is_valid, findings = validate(JOB % f"alert: {REPORT}", offline=True)
    assert not is_valid
    assert cause in findings
    assert cause in read_listed_error()
    assert load_once("conf").config is not None, "a daemon starts even so"


@pytest.mark.parametrize("feature", [("services", "ServiceProvider(**K)"), ("run_observers", "ObserverProvider(**K)")])
def test_a_feature_without_a_key_is_always_used(add, feature):
    add(*feature)
    assert "acme_client" in validate(JOB % "")[1]


@pytest.mark.parametrize("keys", ["enabled: false", "clusterPolicy: EveryNode, onNodes: [elsewhere]"])
def test_a_job_that_cannot_run_here_imports_nothing(add, keys):
    add(*NOTIFIER, "make = print")
    assert validate(JOB % f"alert: {REPORT}, {keys}")[0]
    assert "acme_impl" not in sys.modules


def test_a_notifier_without_a_schema_is_explained(add):
    add("notifiers", "NotifierBackend(**K)", "make = print")
    assert "`acme` of plugin acme (acme-dist 1.0) has no schema" in validate(JOB % f"alert: {REPORT}")[1]
    assert "has no schema" in read_listed_error()


def test_a_fragment_can_declare_the_keys_of_a_notifier(add):
    fragment = "ConfigFragment(id='urn:a', schemas={'jobs[].alert.report.acme': S})"
    add(
        "notifiers",
        f"NotifierBackend(**K)\n@hookimpl\ndef cronstable_config_fragments(): yield {fragment}",
        "make = id",
    )
    assert validate(JOB % f"alert: {REPORT}")[0]
    assert read_listed_error() is None


@pytest.mark.parametrize(
    ("entry", "error"),
    [
        ("Acme_Dist", ""),
        ("'acme-dist >= 1.9, <2'", ""),
        ("acme-dist>=2", "but the version is 1.10rc1"),
        ("acme-dist==1.1.*", "but the version is 1.10rc1"),
        ("acme-dist>=1,<2", "write it in quotes"),
        ("'acme-dist[extra]'", "is not the name of a distribution"),
        ("acme", "write its distribution, `acme-dist`"),
        ("absent", "`absent` is not installed"),
        ("{a: b}", "requiredPlugins[0]"),
        ("broken", "cannot be used: ModuleNotFoundError: No module named 'acme_client'"),
        ("unwanted", "is disabled"),
    ],
)
def test_each_file_can_require_plugins(add, install, monkeypatch, entry, error):
    add(*NOTIFIER, "make = print", version="1.10rc1")
    install("broken", "import acme_client")
    install("unwanted", HEADER)
    monkeypatch.setenv("CRONSTABLE_DISABLED_PLUGINS", "unwanted")
    Path("conf/0.yaml").write_text("requiredPlugins: [acme-dist]")
    is_valid, findings = validate(f"requiredPlugins: [{entry}]", offline=True)
    assert error in findings
    assert is_valid == (not error)
    assert is_valid == (load_once("conf").config is not None)


CHECK_JOBS = """
@hookimpl
def cronstable_check_jobs(jobs):
    for i, job in enumerate(jobs):
        yield Problem(("jobs", i, "shell"), f"{job.name} of {len(jobs)} has {job.options.shell}")
    yield Problem(("jobs", 99), "nowhere")
"""
CHECK_CONFIG = "@hookimpl\ndef cronstable_check_config(config): ...\n"


def test_the_problems_of_all_jobs_are_placed_where_the_key_is_written(install):
    install("rules", HEADER + CHECK_JOBS + CHECK_CONFIG)
    Path("common.yaml").write_text("defaults:\n  utc: true\n  shell: /bin/bash")
    Path("more.yaml").write_text("jobs:\n- {name: b, command: x, schedule: '@daily',\n   shell: /bin/dash}")
    Path("conf/old.crontab").write_text("CRON_TZ=UTC\n0 1 * * * true\n")
    assert not validate("include: [../common.yaml, ../more.yaml]\n" + JOB % "")[0]
    assert {(Path(f.file).name, f.line, f.message) for f in load_once("conf").findings if f.owner == "rules"} == {
        ("common.yaml", 3, "a of 3 has /bin/bash"),
        ("more.yaml", 3, "b of 3 has /bin/dash"),
        ("old.crontab", 2, "old.crontab:2 of 3 has /bin/sh"),
        ("conf", 0, "nowhere"),
    }


def test_a_validator_of_jobs_that_raises_refuses_the_configuration(install):
    install("rules", HEADER + "@hookimpl\ndef cronstable_check_jobs(jobs): raise KeyError('oops')")
    is_valid, findings = validate(JOB % "")
    assert not is_valid
    assert "the check of plugin rules (rules 1.0) failed: KeyError" in findings


@pytest.mark.parametrize(
    ("hooks", "warnings"), [(CHECK_CONFIG, 1), (CHECK_CONFIG + CHECK_JOBS, 0)], ids=["old", "both"]
)
def test_a_validator_that_misses_crontabs_is_named_once(install, hooks, warnings):
    install("rules", HEADER + hooks)
    assert "only YAML" not in validate(JOB % "")[1]
    Path("conf/old.crontab").write_text("0 1 * * * true\n0 2 * * * true\n")
    assert validate(JOB % "")[1].count("checks only YAML") == warnings
