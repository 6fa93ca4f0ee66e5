"""Job definitions contain every non-default setting and no secrets."""

import dataclasses
import json
from datetime import UTC
from typing import Any

import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.definition import KEY_OF_FIELD, definitions, get_default, seal, sealing_key
from cronstable.model.job import Job, JobOptions
from cronstable.model.job_keys import JOB_KEYS
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy, FailsWhen

SCHEDULE = Schedule.parse("0 3 * * *", job_name="a", zone=UTC)


def define(command: str | tuple[str, ...] = "true", schedule: Schedule = SCHEDULE, **given: Any) -> Any:
    ((_, found),) = definitions([Job("a", command, schedule, JobOptions(**given))])
    return found


def test_every_option_has_its_key() -> None:
    fields = {field.name for field in dataclasses.fields(JobOptions)}
    assert fields - {key.field for key in JOB_KEYS.values()} == {
        "raw",
        "from_crontab",
        "rule_keys",
        "secret_files",
        "is_stdout_implied",
        "has_other_user",
        "hides_params_by_name",
        "merged_hooks",
        "masked_variables",
        "named_variables",
        "is_alert_implied",
        "starts_in_home",
    }
    assert fields - KEY_OF_FIELD.keys() == {
        "fails_when",
        "environment",
        "raw",
        "rule_keys",
        "from_crontab",
        "secret_files",
        "is_stdout_implied",
        "has_other_user",
        "hides_params_by_name",
        "merged_hooks",
        "masked_variables",
        "named_variables",
        "is_alert_implied",
        "starts_in_home",
    }


def test_defaults_are_omitted() -> None:
    assert (define().keys, define().hidden) == ({"command": "true", "schedule": "0 3 * * *"}, {})


@pytest.mark.parametrize(
    ("given", "key", "value"),
    [
        ({"kill_timeout": 5.0}, "killTimeout", 5),
        ({"execution_timeout": 0.5}, "executionTimeout", 0.5),
        ({"concurrency_policy": ConcurrencyPolicy.FORBID}, "concurrencyPolicy", "Forbid"),
        ({"cluster_policy": ClusterPolicy.EVERY_NODE}, "clusterPolicy", "EveryNode"),
        ({"fails_when": FailsWhen(always=True)}, "failsWhen", {"always": True}),
        ({"user": 0}, "user", 0),
        ({"raw": {"statsd": {"host": "h", "port": 1.0}}}, "statsd", {"host": "h", "port": 1}),
        ({"raw": {"onFailure": {"retry": {"maximumRetries": 0}, "report": {"mail": {"smtpPort": 25}}}}}, None, None),
    ],
)
def test_non_default_value_appears_under_its_key(given: dict[str, Any], key: str | None, value: Any) -> None:
    assert define(**given).keys == {"command": "true", "schedule": "0 3 * * *", **({key: value} if key else {})}


def test_command_and_schedule_keep_their_form() -> None:
    both = Schedule.parse("0 3 1 * 1", job_name="a", zone=UTC, day_match="all")
    found = define(("a", "b c"), both)
    assert found.keys == {"command": ["a", "b c"], "schedule": {"line": "0 3 1 * 1", "dayMatch": "all"}}


def test_default_of_an_omitted_key_can_be_looked_up() -> None:
    assert [get_default((key,)) for key in ("enabled", "killTimeout", "timezone", "clusterPolicy")] == [
        True,
        30,
        None,
        "Leader",
    ]
    assert [get_default(("failsWhen", key)) for key in ("producesStderr", "always", "nothing")] == [True, False, None]
    assert get_default(("onFailure", "enabled")) is None


SECRET = "correct horse"
OPTIONS_WITH_SECRETS: list[dict[str, Any]] = [
    {"environment": (("PIN", SECRET), ("B", "2"))},
    {"raw": {"onFailure": {"report": {"mail": {"password": {"value": SECRET}, "to": "x"}}}}},
    {"raw": {"onFailure": {"report": {"mail": {"password": SECRET}}}}},
    {"raw": {"onSuccess": {"report": {"sentry": {"dsn": {"value": SECRET}}}}}},
    {"raw": {"onPermanentFailure": {"report": {"webhook": {"url": {"value": SECRET}}}}}},
    {"raw": {"onPermanentFailure": {"report": {"webhook": {"url": f"https://hooks.example/{SECRET}"}}}}},
    {"raw": {"onLate": {"report": {"webhook": {"headers": {"X-Any": SECRET}, "url": {"fromFile": "/f"}}}}}},
    {"raw": {"onLate": {"report": {"webhook": {"headers": {"X-Any": {"value": SECRET}}}}}}},
    {"raw": {"onLate": {"report": {"webhook": {"headers": [SECRET]}}}}},
    {"raw": {"monitor": {"address": f"https://me:{SECRET}@example"}}},
    {"raw": {"plugin": [{"api_key": SECRET}, {"tokens": [SECRET]}]}},
    {"raw": {"plugin": {"passphrase": 12345}}},
    # A secret name on a parent key.
    {"raw": {"plugin": {"secrets": {"db": SECRET}}}},
    {"raw": {"plugin": {"credentials": ["a", SECRET]}}},
    {"raw": {"plugin": {"auth": {"user": "u", "pin": 12345}}}},
    {"raw": {"plugin": {"tokens": [{"of": {"a": [SECRET]}}]}}},
    {"raw": {"password": {"deep": {"fromFile": {"deeper": SECRET}}}}},
    {"raw": {"onFailure": {"report": {"webhook": [SECRET]}}}},
    {"raw": {"onFailure": {"report": {"webhook": SECRET}}}},
    # Name/value pairs.
    {"raw": {"plugin": {"headers": [{"name": "Authorization", "value": f"Bearer {SECRET}"}]}}},
    {"raw": {"plugin": {"headers": [{"name": "X-Any", "content": SECRET}]}}},
    {"raw": {"plugin": {"deep": {"headers": {"a": [SECRET]}}}}},
    {"raw": {"plugin": {"requestHeaders": {"X-Any": SECRET}}}},
    {"raw": {"plugin": {"variables": [{"key": "ANY", "value": SECRET}]}}},
    {"raw": {"plugin": {"variables": [{"name": "DB_PASSWORD", "content": SECRET}]}}},
    {"raw": {"plugin": {"variables": [f"DB_PASSWORD={SECRET}"]}}},
    # Names in every spelling.
    *({"raw": {"plugin": {name: SECRET}}} for name in (
        "routingKey", "routingkey", "routing_key", "routingKeys", "ROUTING_KEY2", "callbackUrl", "callbackURL",
        "URLCallback", "Authorization", "oauth2", "keys", "sshKeys", "MYSQL_PWD", "dbpass", "jwt", "baseUri",
        "defaultValue", "X-Api-Key", "sessionCookie",
    )),
    # URLs under any name.
    *({"raw": {"plugin": {"endpoint": endpoint}}} for endpoint in (
        f"https://h/x?token={SECRET}", f"https://h?sig={SECRET}", f"https://h/?{SECRET}", f"https://h/#{SECRET}",
        f"https://h/{SECRET}", f"see https://u:{SECRET}@h", f"redis://:{SECRET}@h", "amqp://12345@h",
        "u:12345@h", "//u:12345@h", "h/x?sig=12345",
    )),
    # Assignments inside text.
    *({"raw": {"plugin": {"text": text}}} for text in (
        f"host=h password={SECRET}", f"a: token={SECRET}", f"Authorization: Bearer {SECRET}",
        f'{{\\"routing_key\\": \\"{SECRET}\\"}}', f"curl -H 'X-Api-Key: {SECRET}' h", f"--password={SECRET}",
    )),
    # Message bodies.
    {"raw": {"onFailure": {"report": {"webhook": {"url": {"fromFile": "/f"}, "body": SECRET}}}}},
    {"raw": {"onFailure": {"report": {"mail": {"body": SECRET, "to": "x"}}}}},
    {"raw": {"onLate": {"report": {"sentry": {"extra": {"note": SECRET}, "level": "info"}}}}},
    {"raw": {"plugin": {"subject": f"{{{{ name }}}} {SECRET}"}}},
    {"raw": {"plugin": {"requestBody": [SECRET], "messageTemplate": SECRET, "payload": {"a": 12345}}}},
]  # fmt: skip


@pytest.mark.parametrize("given", OPTIONS_WITH_SECRETS)
def test_no_secret_is_in_a_definition_or_its_repr(given: dict[str, Any]) -> None:
    found = define(**given)
    shown = json.dumps(found.keys)
    assert "<redacted>" in shown
    for secret in (SECRET, "12345"):
        assert secret not in shown + repr(found)
    assert found.hidden


def test_secret_source_is_not_masked() -> None:
    headers = {"Authorization": {"fromFile": "/secret/hook"}}
    report = {
        "mail": {"password": {"fromFile": "/secret/mail"}},
        "webhook": {"url": {"fromEnvVar": "HOOK", "value": None}, "headers": headers},
    }
    found = define(raw={"onFailure": {"report": report}})
    assert (found.keys["onFailure"], found.hidden) == ({"report": report}, {})


def test_ordinary_values_are_not_masked() -> None:
    plugin = {
        "maxKeys": 3,
        "author": "ops",
        "monkeys": "many",
        "address": "https://example.org:8443/",
        "text": "at 12:30, see ops@example.org: a = b",
        "secretive": True,
        "token": None,
        "name": "nightly",
        "sizes": [1, 2.0],
    }
    found = define(raw={"plugin": plugin})
    assert (found.keys["plugin"], found.hidden) == (plugin, {})


@pytest.mark.parametrize("key", ["body", "extra"])
def test_seal_changes_with_the_masked_text(key: str) -> None:
    one, same, other = (define(raw={"onFailure": {"report": {"sentry": {key: text}}}}) for text in ("a", "a", "b"))
    assert one.keys == other.keys
    assert one.hidden == same.hidden != other.hidden


@pytest.mark.slow
def test_long_text_is_scanned_once() -> None:
    texts = ["x" * 400_000, ":x" * 200_000, "x:" * 200_000, "a://b/ " * 60_000, "@" * 400_000, " " * 400_000 + "x"]
    assert define(raw={"plugin": texts}).keys["plugin"] == texts


def test_seals_match_only_for_the_same_value_and_key() -> None:
    hidden = define(environment=(("PIN", "1"), ("B", "2"))).hidden["environment"]
    again = define(environment=(("B", "2"), ("PIN", "1"))).hidden["environment"]
    other = define(environment=(("PIN", "2"), ("B", "1"))).hidden["environment"]
    key = sealing_key(b"token", "nonce")
    assert seal(key, "a", "environment", hidden) == seal(key, "a", "environment", again)
    different = {
        seal(key, "a", "environment", hidden),
        seal(key, "a", "environment", other),
        seal(key, "b", "environment", hidden),
        seal(key, "a", "onFailure", hidden),
        seal(sealing_key(b"token", "other"), "a", "environment", hidden),
        seal(sealing_key(b"taken", "nonce"), "a", "environment", hidden),
    }
    assert len(different) == 6


def test_jobs_that_share_their_options_have_definitions_of_their_own() -> None:
    shared = JobOptions(environment=(("A", "1"),), shell="/bin/bash")
    jobs = [Job(name, f"run {name}", SCHEDULE, shared) for name in ("a", "b")]
    found = {job.name: definition for job, definition in definitions(jobs)}
    assert [found[name].keys["command"] for name in ("a", "b")] == ["run a", "run b"]
    assert found["a"].keys["shell"] == found["b"].keys["shell"] == "/bin/bash"
