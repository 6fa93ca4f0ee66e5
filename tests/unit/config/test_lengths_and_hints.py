"""A length is written the same way everywhere, and a hint that offers a value offers one that is accepted."""

import re

import click
import pytest
from jsonschema import Draft202012Validator

from cronstable.config import compose_schema, format_findings
from cronstable.plugin.manager import load_plugins
from cronstable_daemon.cli.remote.control import _parse_for
from cronstable_daemon.cli.schedule_tools import Length

LENGTHS = [("90s", 90), ("30m", 1800), ("1h30m", 5400), ("1h 30m", 5400), ("2d", 172_800), ("1w", 604_800)]
RETRY = "onFailure: {{retry: {{maximumRetries: 2, initialDelay: {}}}}}"


def write(*lines):
    keys = {"name": "a", "command": "echo", "schedule": "'@daily'"} | dict(line.split(": ", 1) for line in lines)
    return "jobs:\n  - " + "\n    ".join(f"{key}: {value}" for key, value in keys.items()) + "\n"


@pytest.mark.parametrize(("text", "seconds"), LENGTHS)
def test_every_place_reads_a_length_alike(load_files, text, seconds):
    assert (_parse_for(text), Length(0).convert(text, None, None)) == (seconds, seconds)
    (job,) = load_files(write(f"schedule: {{every: {text}}}")).config.jobs
    first = job.schedule.next_after(0)
    assert job.schedule.next_after(first) - first == seconds


@pytest.mark.parametrize("line", ["executionTimeout: {}", "killTimeout: '{}'", "startingDeadlineSeconds: {}", RETRY])
@pytest.mark.parametrize(("text", "seconds"), [*LENGTHS, ("1.5h", 5400)])
def test_a_length_gives_the_job_set_id_of_its_seconds(load_files, line, text, seconds):
    ids = [load_files(write(line.format(value))).config.job_set_id for value in (text, seconds, seconds + 1)]
    assert ids[0] == ids[1]
    assert ids[0] != ids[2] or line.startswith("startingDeadline")  # That key is not part of the ID.


def test_an_option_takes_a_bare_number_for_seconds():
    assert (_parse_for("90"), Length(0).convert("90", None, None)) == (90, 90)


@pytest.mark.parametrize("text", ["h", "-1h", "1y", "30m1h", "inf", "nan", "1 month", "1M", "5min", "\uff11h x"])
def test_what_is_no_length_is_refused_everywhere(load_files, text):
    with pytest.raises(click.UsageError, match="is not a length"):
        _parse_for(text)
    with pytest.raises(click.BadParameter, match="is not a length"):
        Length(0).convert(text, None, None)
    (finding,) = load_files(write(f"executionTimeout: {text}")).findings
    assert "`1h30m`" in finding.hint


def list_numbers(schema, path=""):
    if {"number", "integer"} & {*map(str, [schema.get("type")]), *schema.get("type", ())}:
        yield path, schema
    for key, child in schema.get("properties", {}).items():
        yield from list_numbers(child, f"{path}.{key}")
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            yield from list_numbers(schema[key], path)


def test_every_key_of_every_plugin_that_takes_seconds_takes_a_length_in_an_editor():
    is_time = re.compile(r"(?i)(seconds|timeout|delay|interval|ttl|after|window)$")
    keys = [
        (path, Draft202012Validator(schema))
        for path, schema in list_numbers(compose_schema(load_plugins({})))
        if is_time.search(path) and not path.endswith("driftAfter")
    ]
    assert len(keys) > 40
    assert [path for path, key in keys if not key.is_valid("1h30m") or key.is_valid("soon") or key.is_valid("")] == []


def test_a_retry_needs_only_its_count(load_files):
    whole = "{maximumRetries: 3, initialDelay: 1, maximumDelay: 300, backoffMultiplier: 2}"
    short, long = (load_files(write(f"onFailure: {{retry: {keys}}}")) for keys in ("{maximumRetries: 3}", whole))
    assert (short.findings, short.config.job_set_id) == ((), long.config.job_set_id)


@pytest.mark.parametrize(
    ("command", "count"),
    [
        ("[export, '${REGION}']", 1),
        ("[export, '--region=$REGION', '{{ params.REGION }}', '$(REGION)']", 3),
        ("[export, '$REGIONS', REGION]", 0),
        ("[/bin/sh, -c, 'export $REGION']", 0),
        ("export $REGION", 0),
    ],
)
def test_a_parameter_that_no_shell_expands_gets_a_warning(load_files, command, count):
    result = load_files(write(f"command: {command}", "params: {REGION: {default: eu}}"))
    assert result.config is not None
    assert ["parameter REGION" in finding.message for finding in result.findings] == [True] * count


def list_offers(hint, line):
    """Yield each line that a user would write by following the hint."""
    key, value = line.split(": ", 1)
    yield from (f"schedule: {offer}" for offer in re.findall(r'^write ("[^"]+")', hint))
    for offer in re.findall(r"`([^`]+)`", hint):
        if hint.startswith("did you mean"):
            is_value = offer.lower() == value.lower() or key == "clusterPolicy"
            yield f"{key}: {offer}" if is_value else offer if ": " in offer else f"{offer}: {value}"
        elif offer.startswith("every: "):
            yield f"schedule: {{{offer}}}"
        elif offer.startswith("default: "):
            yield f"params: {{R: {{{offer}}}}}"
        elif ": " in offer:
            yield offer
        elif hint.startswith("write a length"):
            yield f"{key}: {offer}"


@pytest.mark.parametrize(
    "line",
    [
        *(f"schedule: {{every: {text}}}" for text in ("90", "1.5h", "5 minutes", "1M", "3 months", "1d12h", "0", "x")),
        *("schedule: {at: '10:00'}", "schedule: '*-*-* 02:30:00'", "schedule: 'Mon..Fri 06:00'"),
        *("executionTimeout: 1 hour", "killTimeout: 1M", "timeout: 1h", "tz: UTC", "disabled: true", "memory: 1GiB"),
        *("concurrencyPolicy: forbid", "clusterPolicy: Everywhere", "params: {R: {}}"),
        *("onNodes: store-1", "onNodes: store-1, store-2", "onNodes: 'store-*'", "node: [store-1]"),
    ],
)
def test_each_value_that_a_hint_offers_is_accepted(load_files, line):
    context = ["clusterPolicy: EveryNode"] if line.startswith(("onNodes", "node")) else []
    (finding,) = load_files(write(line, *context)).findings
    offers = list(list_offers(finding.hint, line))
    assert offers, finding
    for offer in offers:
        result = load_files(write(offer, *context))
        assert result.config is not None, (offer, result.findings)


def test_one_command_installs_all_missing_plugins(load_files):
    text = format_findings(load_files(write("after: b", "pool: p", "celery: {task: t}")).findings)
    *lines, last = text.splitlines()
    assert [(" in job `a`" in line, "install it" in line) for line in lines] == [(True, False)] * 3
    assert re.fullmatch(r"install the missing plugins with: .*install \S+[-_]flow\S* \S+[-_]celery.*", last)
