"""Tests how a start request gives its idempotency key and its scheduled time."""

import pytest

from cronstable.api import DismissOccurrences, InvalidSettings, Refused, RerunOccurrence, StartRun
from cronstable_daemon.builtin.web.settings import parse

pytestmark = pytest.mark.anyio

ISO = '"2027-01-15T08:00:00Z"'
AT = 1_800_000_000


@pytest.mark.parametrize(
    ("headers", "body", "command"),
    [
        ({"Idempotency-Key": "k"}, "", StartRun("a", "k")),
        ({"idempotency-key": '"k"'}, '{"ref": "main"}', StartRun("a", "k")),
        ({"x-time": "2027-01-15T00:00:00.123456789-08:00"}, "", StartRun("a", None, AT)),
        ({"X-Time": "2020-01-01T00:00:00Z"}, '{"scheduledAt": "2027-01-15T08:00:00Z"}', StartRun("a", None, AT)),
        ({}, '{"force": true}', StartRun("a")),
        ({}, "payload=anything", StartRun("a")),
        ({}, '{"scheduledAt": null}', StartRun("a")),
        ({"Idempotency-Key": ""}, "", None),
        ({"Idempotency-Key": "k" * 256}, "", None),
        ({"Idempotency-Key": "k", "idempotency-key": "l"}, "", None),
        ({"X-Time": "tonight"}, "", None),
        ({}, '{"scheduledAt": "2027-01-15T08:00:00"}', None),
        ({}, '{"scheduledAt": "9999-12-31T23:59:59-08:00"}', None),
        ({}, '{"scheduledAt": 5}', None),
        ({}, "{scheduledAt: 2027-01-15T08:00:00Z}", None),
    ],
)
async def test_a_request_becomes_a_command_or_is_refused(serve, host, make_job, headers, body, command):
    host.add(make_job("a"))
    async with serve(scheduledAtHeader="X-Time") as call:
        reply = await call("POST", "/jobs/a/start", headers, body.encode())
    assert (reply.status, [given for given, _ in host.commands]) == ((200, [command]) if command else (400, []))


@pytest.mark.parametrize(
    ("path", "body", "command"),
    [
        ("start?force=true", "", StartRun("a", force=True)),
        ("start?force=yes", "", None),
        ("rerun", "", RerunOccurrence("a")),
        ("rerun", '{"scheduledAt": "2027-01-15T08:00:00Z", "force": true}', RerunOccurrence("a", AT, force=True)),
        ("rerun", '{"dryRun": true}', RerunOccurrence("a", dry_run=True)),
        ("rerun", '{"dry_run": true}', None),
        ("rerun", '{"dryRun": "yes"}', None),
        ("rerun", '{"scheduledAt": "02:30"}', None),
        ("rerun", '{"node": "b"}', RerunOccurrence("a", node="b")),
        ("rerun", '{"node": ""}', None),
        ("rerun", "[]", None),
        ("rerun", "{", None),
        ("dismiss", f'{{"scheduledAt": {ISO}, "reason": "x"}}', DismissOccurrences("a", AT, AT, "x")),
        ("dismiss", f'{{"from": {ISO}, "to": {ISO}, "dryRun": true}}', DismissOccurrences("a", AT, AT, "", True)),
        ("dismiss", f'{{"from": {ISO}, "reason": "x"}}', None),
        ("dismiss", f'{{"scheduledAt": {ISO}, "from": {ISO}, "to": {ISO}, "reason": "x"}}', None),
        ("dismiss", f'{{"scheduledAt": {ISO}, "reason": 1}}', None),
        ("dismiss", '{"reason": "x"}', None),
        ("dismiss", '{"reason": "x", "incident": true}', DismissOccurrences("a", 0, 0, "x", incident=True)),
        ("dismiss", '{"reason": "x", "incident": "no"}', None),
    ],
)
async def test_forcing_and_rerunning_take_only_exact_requests(serve, host, make_job, path, body, command):
    host.add(make_job("a"))
    async with serve() as call:
        reply = await call("POST", f"/jobs/a/{path}", {}, body.encode())
    assert (reply.status, [given for given, _ in host.commands]) == ((200, [command]) if command else (400, []))


async def test_an_unavailable_store_gets_a_status_that_senders_retry(serve, host):
    host.answers["StartRun"] = Refused("no answer", temporary=True)
    async with serve() as call:
        assert (await call("POST", "/jobs/a/start", {"Idempotency-Key": "k"})).status == 503


def test_the_time_header_is_off_by_default_and_must_be_a_name():
    section = {"listen": ["http://127.0.0.1:8080"]}
    assert parse(section).scheduled_at_header is None
    with pytest.raises(InvalidSettings, match="not the name of a header"):
        parse(section | {"scheduledAtHeader": "X-Time: now"})


@pytest.mark.parametrize(
    ("body", "params"),
    [
        ('{"params": {"A": "x", "B": 5, "C": true}}', (("A", "x"), ("B", "5"), ("C", "true"))),
        ('{"ref": "main"}', ()),
        ('{"params": {"A": 1.10}}', None),
        ('{"params": ["A"]}', None),
        ("params=A", None),
    ],
)
async def test_only_a_job_with_parameters_reads_them_from_the_body(serve, host, make_job, body, params):
    host.add(make_job("a"))
    host.add(make_job("b", raw={"params": {"A": {"default": "y"}}}))
    async with serve() as call:
        statuses = [(await call("POST", f"/jobs/{name}/start", {}, body.encode())).status for name in "ab"]
        assert (await call("GET", "/jobs/b")).json["params"] == [{"name": "A", "default": "y"}]
    expected = [StartRun("a"), *(() if params is None else (StartRun("b", params=params),))]
    assert (statuses, [given for given, _ in host.commands]) == ([200, 400 if params is None else 200], expected)


async def test_a_wrong_parameter_is_a_bad_request(serve, host):
    host.answers["StartRun"] = Refused("unknown parameter", invalid=True)
    async with serve() as call:
        assert (await call("POST", "/jobs/a/start")).status == 400


@pytest.mark.parametrize(
    "occurrences",
    ['"a"', '["a"]', "[{}]", '[{"job": "a", "force": true}]', '[{"job": "a", "node": 1}]', '[], "force": true'],
)
async def test_a_malformed_rerun_of_several_jobs_reaches_no_command(serve, host, occurrences):
    async with serve() as call:
        reply = await call("POST", "/rerun", {}, f'{{"occurrences": {occurrences}}}'.encode())
    assert (reply.status, host.commands) == (400, [])
