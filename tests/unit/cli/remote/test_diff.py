"""Comparing the jobs of a node with those of a configuration."""

import os
from datetime import date
from pathlib import Path
from typing import Any

import pytest
import yaml

from cronstable.api import Exclusion, NamedCalendar, define_calendars
from cronstable.config import load
from cronstable.model.definition import definitions, seal, sealing_key
from cronstable.model.job import Job
from cronstable.model.job_edits import reads_name
from cronstable.model.job_rules import JobRules
from cronstable.plugin.manager import load_plugins
from cronstable_daemon.cli.remote.diff import CalendarChange, Difference, _list_unreported, compare
from cronstable_daemon.cli.remote.source_locations import KeyLocator
from cronstable_daemon.engine.state.rules.versions import apply_edit, describe_jobs

BASE: dict[str, Any] = {"name": "a", "command": "true", "schedule": "0 3 * * *"}

RETRY = {"initialDelay": 1, "maximumDelay": 300, "backoffMultiplier": 2}
FAILS = {"producesStdout": False, "producesStderr": True, "nonzeroReturn": True, "always": False}


@pytest.fixture
def jobs(tmp_path: Path) -> Any:
    plugins = load_plugins({})

    def load_jobs(*written: dict[str, Any], folder: str = "", **top: Any) -> tuple[Job, ...]:
        file = tmp_path / folder / "cron.yaml"
        file.write_text(yaml.safe_dump({**top, "jobs": list(written)}, sort_keys=False), encoding="utf-8")
        result = load(str(file), plugins=plugins, environ={}, hostname="node-a", now=0)
        assert result.config is not None, result.findings
        return result.config.jobs

    return load_jobs


def running(jobs: tuple[Job, ...], token: str | None = None) -> dict[str, Any]:
    """Return the GET /definitions response of a node with these jobs."""
    key = None if token is None else sealing_key(token.encode(), "n")
    rows = [
        {
            "name": job.name,
            "source": job.source,
            "keys": dict(one.keys),
            "hidden": {k: None if key is None else seal(key, job.name, k, v) for k, v in one.hidden.items()},
        }
        for job, one in definitions(jobs)
    ]
    return {"job_set_id": "old", "nonce": None if token is None else "n", "jobs": rows}


def changes(found: Difference) -> dict[str, dict[str, tuple[Any, Any]]]:
    return {job.name: {".".join(one.path): (one.old, one.new) for one in many} for job, many in found.changed}


def customer(name: str, value: str) -> dict[str, Any]:
    return {"name": name, "environment": [{"key": "CUSTOMER", "value": value}]}


def replace_customer(work: dict[str, Any], **edit: Any) -> tuple[list[Any], list[Any]]:
    return [work], [{**work, "name": "b", **edit}]


def run_by(runner: str, **section: Any) -> dict[str, Any]:
    return {"command": None, runner: section}


BILL = {"command": 'bill "$CRONSTABLE_JOB_NAME"'}
MOVED = "0 4 * * *"


@pytest.mark.parametrize(
    ("old", "new", "renamed"),
    [
        ([{}], [{"name": "b"}], {"a": "b"}),
        ([{}], [{"name": "b", "schedule": "@hourly", "executionTimeout": 5}], {"a": "b"}),
        ([{}], [{"name": "b", "command": "false"}], {}),
        ([{}], [{"name": "b", "workingDirectory": "/tmp"}], {}),
        ([{}], [{"name": "b"}, {"name": "c"}], {}),
        ([{}, {"name": "b"}], [{"name": "c"}], {}),
        ([{"params": {"R": {"default": "eu"}}}], [{"name": "b", "params": {"R": {"default": "us"}}}], {}),
        ([customer("a", "1")], [customer("b", "2")], {}),
        ([customer("a", "1"), customer("b", "2")], [customer("c", "2"), customer("d", "1")], {"a": "d", "b": "c"}),
        (*replace_customer(BILL), {"a": "b"}),
        (*replace_customer(BILL, timezone="UTC"), {"a": "b"}),
        (*replace_customer(BILL | {"schedule": "H H * * *"}), {"a": "b"}),
        (*replace_customer(BILL, schedule=MOVED), {}),
        (*replace_customer(BILL, timezone="Asia/Tokyo"), {}),
        (*replace_customer({"command": "bill ${CRONSTABLE_JOB_NAME}"}, schedule=MOVED), {}),
        (*replace_customer({"command": ["sh", "-c", "bill $CRONSTABLE_JOB_NAME"]}, schedule=MOVED), {}),
        (*replace_customer({"command": "bill $CRONSTABLE_JOB_NAMES"}, schedule=MOVED), {"a": "b"}),
        (*replace_customer(run_by("ssh", hosts=["db1"], **BILL), schedule=MOVED), {}),
        (*replace_customer(run_by("docker", image="bill", **BILL), schedule=MOVED), {}),
        ([BILL, BILL | {"name": "b", "schedule": MOVED}], [BILL | {"name": "c"}], {}),
    ],
)
def test_the_renames_are_those_that_the_daemon_will_assume(jobs: Any, old: Any, new: Any, renamed: Any) -> None:
    def complete(keys: dict[str, Any]) -> dict[str, Any]:
        return {key: value for key, value in (BASE | keys).items() if value is not None}

    sides, versions = [jobs(*map(complete, side)) for side in (old, new)], []
    for at, side in enumerate(sides):
        by_name = {job.name: job for job in side}
        readers = {job.name for job in side if reads_name(job)}
        versions = apply_edit(versions, describe_jobs(by_name, JobRules({}), {}, {}), by_name, at, readers)
    sealed, masked = (compare(running(sides[0], token), sides[1], "new", token).successors for token in ("t", None))
    assert sealed.renamed == {each.former_name: each.job for each in versions if each.former_name} == renamed
    assert ({name for name, _ in masked.renamed.items() ^ renamed.items()}, sealed.doubtful) == ({*masked.doubtful}, [])


@pytest.mark.parametrize(("zone", "renamed"), [("Europe/Berlin", {"a": "b"}), ("Asia/Tokyo", {})])
def test_a_child_that_reads_its_name_has_the_zone_of_its_parent(jobs: Any, zone: str, renamed: Any) -> None:
    parents = BASE | {"name": "p", "timezone": "Europe/Berlin"}, BASE | {"name": "q", "timezone": zone}
    old, new = (jobs(*parents, {"name": name, "after": parent, **BILL}) for name, parent in ("ap", "bq"))
    assert compare(running(old), new, "new", None).successors.renamed == renamed


@pytest.mark.parametrize(
    ("body", "reads"),
    [
        ("{{ name }}", True),
        ('{"customer": "{{name|upper}}"}', True),
        ("{{ environment.CRONSTABLE_JOB_NAME }}", True),
        ('{"name": "{{ run_id }}"}', False),
        ("{{ environment.name }}", False),
    ],
)
def test_the_body_of_a_request_can_read_the_name(jobs: Any, body: str, reads: bool) -> None:
    old, new = (
        jobs({"name": name, "schedule": schedule, "http": {"url": "http://app.invalid", "body": body}})
        for name, schedule in (("a", "@daily"), ("b", MOVED))
    )
    found = compare(running(old, "t"), new, "new", "t").successors
    assert (found.moved, found.renamed) == (({"a": "b"}, {}) if reads else ({}, {"a": "b"}))


def test_equal_jobs_are_no_difference(jobs: Any) -> None:
    same = jobs(BASE)
    assert not compare(running(same), same, "old", None)


@pytest.mark.parametrize(("name", "is_different"), [("secret", False), ("other", True), ("../etc/secret", True)])
def test_a_relative_path_is_the_same_in_a_copy(jobs: Any, tmp_path: Path, name: str, is_different: bool) -> None:
    def load_job(folder: str, file: str) -> tuple[Job, ...]:
        (tmp_path / folder).mkdir()
        (tmp_path / folder / file).write_text("A=b\n", encoding="utf-8")
        report = {"mail": {"password": {"fromFile": file}}}
        return jobs({**BASE, "env_file": file, "onFailure": {"report": report}}, folder=folder)

    found = compare(running(load_job("etc", "secret")), load_job("copy", name), "old", None)
    expected = {"env_file", "onFailure.report.mail.password.fromFile"} if is_different else set()
    assert set(changes(found).get("a", ())) == expected


def test_a_runners_relative_path_is_the_same_in_a_copy(jobs: Any, tmp_path: Path) -> None:
    def load_jobs(folder: str, *names: str) -> tuple[Job, ...]:
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "config").touch()
        keys = {"schedule": "@daily", "ssh": {"hosts": ["db1"], "command": "true", "configFile": "config"}}
        return jobs(*({"name": name, **keys} for name in names), folder=folder)

    found = compare(running(load_jobs("etc", "a", "b")), load_jobs("copy", "a", "c"), "new", None)
    assert (changes(found), found.successors.renamed) == ({}, {"b": "c"})


def test_calendars_are_compared_up_to_the_earlier_horizon(jobs: Any) -> None:
    def define(days: list[int], horizon: int, name: str = "closed") -> list[NamedCalendar]:
        entries = tuple(Exclusion(date(2027, 1, day), date(2027, 1, day + 1)) for day in days)
        return [NamedCalendar(name, entries, date(2027, 1, horizon))]

    same = jobs(BASE)
    node = {**running(same), "calendars": define_calendars(define([4, 5], 10))}
    assert not compare(node, same, "old", None, define([5, 4, 10], 20))
    found = compare(node, same, "old", None, define([5, 6], 20))
    assert (bool(found), found.calendars) == (True, {"closed": CalendarChange("~", ["2027-01-06"], ["2027-01-04"])})
    found = compare(node, same, "old", None, define([], 20, "new"))
    assert {name: each.sign for name, each in found.calendars.items()} == {"closed": "-", "new": "+"}


def test_added_and_removed_jobs_are_listed_in_order(jobs: Any) -> None:
    old, new = ([{**BASE, "name": name} for name in names] for names in ("zya", "amb"))
    found = compare(running(jobs(*old)), jobs(*new), "new", None)
    assert ([job.name for job in found.added], found.removed, found.changed) == (["m", "b"], ("z", "y"), ())


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"command": "false"}, {}, {"command": ("false", "true")}),
        ({"command": ["a", "b"]}, {}, {"command": (["a", "b"], "true")}),
        ({"schedule": "@daily"}, {}, {"schedule": ("@daily", "0 3 * * *")}),
        ({}, {"enabled": False}, {"enabled": (True, False)}),
        ({"executionTimeout": 30}, {"executionTimeout": 30.0}, {}),
        ({}, {"executionTimeout": 30.5}, {"executionTimeout": (None, 30.5)}),
        ({"concurrencyPolicy": "Forbid"}, {}, {"concurrencyPolicy": ("Forbid", "Allow")}),
        ({}, {"concurrencyPolicy": "Allow", "killTimeout": 30, "priority": "normal"}, {}),
        ({}, {"failsWhen": {**FAILS, "producesStderr": False}}, {"failsWhen.producesStderr": (True, False)}),
        ({}, {"workingDirectory": "/tmp"}, {"workingDirectory": (None, "/tmp")}),
        ({}, {"onFailure": {"retry": {**RETRY, "maximumRetries": 0}}}, {}),
        (
            {"onFailure": {"retry": {**RETRY, "maximumRetries": 2}}},
            {"onFailure": {"retry": {**RETRY, "maximumRetries": 3}}},
            {"onFailure.retry.maximumRetries": (2, 3)},
        ),
        (
            {},
            {"environment": [{"key": "A", "value": "x"}]},
            {"environment.A": (None, "<redacted>")},
        ),
        ({"monitorResources": True}, {}, {"monitorResources": (True, None)}),
    ],
)  # fmt: skip
def test_every_key_that_changes_has_its_old_and_new_value(
    jobs: Any, old: dict[str, Any], new: dict[str, Any], expected: dict[str, Any]
) -> None:
    found = compare(running(jobs({**BASE, **old})), jobs({**BASE, **new}), "old", None)
    assert changes(found) == ({"a": expected} if expected else {})


def make_jobs_with_secrets(pin: str, password: str = "sesame", more: tuple[str, ...] = ()) -> dict[str, Any]:
    environment = [{"key": "PIN", "value": pin}, *({"key": name, "value": "x"} for name in more)]
    mail = {"from": "a@example.org", "to": "b@example.org", "smtpHost": "mail", "password": {"value": password}}
    return {**BASE, "environment": environment, "onFailure": {"report": {"mail": mail}}}


def test_hidden_values_are_compared_only_with_a_token(jobs: Any) -> None:
    old, same, other = (jobs(make_jobs_with_secrets(*given)) for given in (("1234",), ("1234",), ("1235", "sesam")))
    assert not compare(running(old, "t"), same, "old", "t").not_compared
    assert not compare(running(old, "t"), same, "old", "t")
    compared = compare(running(old, "t"), other, "new", "t")
    assert [(one.path, one.hidden) for _, many in compared.changed for one in many] == [
        (("environment",), True),
        (("onFailure",), True),
    ]
    for token, shown in ((None, None), ("t", None), (None, "t")):
        not_compared = compare(running(old, shown), other, "old", token)
        assert (not_compared.not_compared, not_compared.changed) == ({"a": ("environment", "onFailure")}, ())
        assert not not_compared


def test_hidden_values_are_not_compared_when_a_variable_is_added(jobs: Any) -> None:
    found = compare(
        running(jobs(make_jobs_with_secrets("1")), "t"), jobs(make_jobs_with_secrets("2", more=("NEW",))), "new", "t"
    )
    assert changes(found) == {"a": {"environment.NEW": (None, "<redacted>")}}
    assert found.not_compared == {"a": ("environment",)}


def test_different_job_set_ids_alone_are_a_difference(jobs: Any) -> None:
    same = jobs(BASE)
    found = compare(running(same), same, "new", None)
    assert found.other
    assert found


def test_a_malformed_response_counts_as_no_jobs(jobs: Any) -> None:
    for answer in ({}, {"jobs": None}, {"jobs": [3, {"name": "a"}], "nonce": 4}):
        found: Difference = compare(answer, jobs(BASE), "new", "t")
        assert found


def test_a_key_is_found_where_it_is_written(tmp_path: Path, jobs: Any) -> None:
    (tmp_path / "deep.yaml").write_text("defaults:\n  shell: /bin/bash\n  user: root\n", encoding="utf-8")
    (tmp_path / "base.yaml").write_text("include: [deep.yaml]\ndefaults:\n  shell: /bin/sh\n", encoding="utf-8")
    main = tmp_path / "main.yaml"
    main.write_text(
        """include:
  - base.yaml
defaults:
  environment:
    - {key: ONE, value: "1"}
  onFailure:
    report: {mail: {from: f@example.org, to: t@example.org,
      smtpHost: mail}}
jobs:
  - name: a
    command: "true"
    schedule: "@daily"
    environment:
      - {key: X, value: "1"}
      - {key: Y, value: "1"}
    onFailure:
      report: {mail: {subject: s}}
  - name: b
    schedule: {minute: "3"}
    command: "true"
""",
        encoding="utf-8",
    )
    result = load(str(main), plugins=load_plugins({}), environ={}, hostname="n", now=0)
    assert result.config is not None, result.findings
    a, b = result.config.jobs
    places = KeyLocator({})

    def where(job: Job, *path: str) -> tuple[str, int]:
        file, line = places.locate(job, path)
        return os.path.basename(file), line

    assert where(a, "command") == ("main.yaml", 11)
    assert where(a, "environment", "Y") == ("main.yaml", 15)
    assert where(a, "environment", "ONE") == ("main.yaml", 5)
    assert where(b, "environment", "ONE") == ("main.yaml", 5)
    assert where(a, "onFailure", "report", "mail", "smtpHost") == ("main.yaml", 8)
    assert where(a, "onFailure", "report", "mail", "subject") == ("main.yaml", 17)
    assert where(b, "shell") == ("base.yaml", 3)
    assert where(b, "user") == ("deep.yaml", 3)
    assert where(b, "schedule") == ("main.yaml", 19)
    assert where(b, "group") == ("main.yaml", 18)
    main.unlink()
    assert KeyLocator({}).locate(b, ("command",)) == (str(main), 18)


def test_a_new_limit_is_a_change_of_the_pools_jobs_and_is_located_in_its_own_file(tmp_path):
    (tmp_path / "a.yaml").write_text(yaml.safe_dump({"jobs": [BASE | {"pool": "p"}, BASE | {"name": "b"}]}))
    configs = []
    for limit in (2, 3):
        (tmp_path / "b.yaml").write_text(f"pools:\n  p:\n    limit: {limit}\n")
        configs.append(load(str(tmp_path), plugins=load_plugins({}), environ={}, hostname="n", now=0).config)
    old, new = configs
    assert changes(compare(running(old.jobs), new.jobs, "new", None)) == {"a": {"pools.p.limit": (2, 3)}}
    assert KeyLocator(new.section_files).locate(new.jobs[0], ("pools", "p", "limit")) == (str(tmp_path / "b.yaml"), 3)


@pytest.mark.parametrize(("others", "warned"), [(True, ["new"]), (False, [])])
def test_a_new_job_without_the_alert_of_the_others_is_named(jobs: Any, others: bool, warned: list[str]) -> None:
    alert = {"alert": {"report": {"shell": {"command": "true"}}}}
    rows = [{"name": "a", **(alert if others else {})}, {"name": "new"}, {"name": "told", **alert}]
    loaded = jobs(*({"command": "true", "schedule": "@daily", **row} for row in rows))
    assert [text.partition(":")[0] for text in _list_unreported(loaded[1:], loaded)] == warned
