"""What a job's reporter keeps of its defaults: secrets stay with their host, and ``null`` drops the reporter."""

import json
from types import SimpleNamespace

import anyio
import pytest
from msgspec import structs

from cronstable.api import NotifierBackend
from cronstable.builtin.sections import reporter, secret, text
from cronstable.config import format_findings
from cronstable.config.bound_secrets import prepare_to_send
from cronstable.model.definition import definitions
from cronstable.model.finding import Severity
from cronstable.plugin.hints import REPORTING_KEYS
from cronstable.plugin.manager import PluginInfo, Provided
from tests.daemons import get_plugins

A, ALSO_A, B = ({"url": {"value": url}} for url in ("https://a.test/x", "https://A.test:8443/y", "https://b.test/x"))
KEY, OWN = {"headers": {"Authorization": "shared"}}, {"headers": {"X-Team": "own"}}
BOTH = {"headers": KEY["headers"] | OWN["headers"]}
SIGNED = {"signature": {"secret": {"value": "shared"}, "header": "X-Sign"}}
BODY = {"body": "{}", "timeout": 5}
MAIL = {"from": "a@a.test", "to": "b@a.test", "validate_certs": True}
LOGIN = {"username": "cron", "password": {"value": "shared"}}
PAGER_SECRETS = {"routing": {"value": "k"}, "pin": "1234", "apiKey": "k"}
PAGER_SCHEMA = reporter(
    "pager",
    "Page.",
    [{}],
    url=text("The service."),
    routing=secret("The key"),
    pin={"type": "string", "writeOnly": True},
    apiKey=text("A key."),
    projectKey=text("The project."),
    tls={"type": "object"},
)


@pytest.fixture
def plugins():
    found = get_plugins()
    backend = NotifierBackend(name="pager", factory="acme:make", schema=PAGER_SCHEMA)
    pager = Provided(backend, PluginInfo("pager", "acme-pager", "1.0", "acme", builtin=False))
    return structs.replace(found, notifiers={**found.notifiers, "pager": pager})


@pytest.fixture
def load_levels(load_files):
    """Load a job with these ``report`` blocks: those of ``sharedDefaults``, an include, ``defaults`` and its own."""

    def load(*blocks, hook="alert", environ={}):  # noqa: B006 - it is only read
        shared, included, defaults, own = ({hook: {"report": each}} if each else {} for each in blocks)
        job = {"name": "a", "schedule": "@daily", "command": "true", **own}
        if hook == "onLate":
            job["sla"] = {"lateAfterSeconds": 60}
        main = {"include": ["more.yaml"], "sharedDefaults": shared, "defaults": defaults, "jobs": [job]}
        files = {"cronstable.yaml": json.dumps(main), "more.yaml": json.dumps({"defaults": included})}
        result = load_files(files, environ=environ)
        assert result.config is not None, format_findings(result.findings)
        return result

    return load


def get_report(result, hook="alert"):
    return result.config.jobs[0].options.raw[hook]["report"]


def send(section):
    async def run(read, **_):
        return read()

    return anyio.run(prepare_to_send, section, SimpleNamespace(threads=SimpleNamespace(run=run)))


def list_remarks(result):
    return [each.severity for each in result.findings if "inherited" in each.message]


@pytest.mark.parametrize(
    ("name", "levels", "expected", "is_told"),
    [
        ("webhook", [A | KEY | SIGNED | BODY, {}, {}, B], B | BODY, True),
        ("webhook", [A | KEY, B, {}, {}], B, True),
        ("webhook", [{}, A | KEY, B | OWN, {}], B | OWN, True),
        ("webhook", [A, {}, KEY, B], B, True),
        ("webhook", [A | KEY, {}, ALSO_A, OWN], ALSO_A | BOTH, False),
        ("webhook", [A | KEY, {}, B | OWN, ALSO_A], ALSO_A | KEY, True),
        ("webhook", [KEY | SIGNED, A, {}, B], B | KEY | SIGNED, False),
        ("webhook", [{"url": {"value": ""}} | KEY, {}, {}, B], B | KEY, False),
        ("webhook", [A | KEY, {}, {}, B | KEY], B | KEY, False),
        ("webhook", [A | KEY, {}, {}, B | {"headers": None}], B, False),
        ("webhook", [A | KEY | SIGNED, {}, {}, B | {"headers": None, "signature": None}], B, False),
        ("webhook", [A | SIGNED, {}, {}, {"signature": None}], A, False),
        ("webhook", [A | SIGNED, {}, {}, B | {"signature": {"secret": None}}], B, True),
        (
            "webhook",
            [A | SIGNED, {}, {}, B | {"signature": {"secret": {"value": "own"}}}],
            B | {"signature": {"secret": {"value": "own"}, "header": "X-Sign"}},
            False,
        ),
        ("mail", [MAIL | LOGIN | {"smtpHost": "a"}, {}, {}, {"smtpHost": "b"}], MAIL | {"smtpHost": "b"}, True),
        ("mail", [MAIL | LOGIN | {"smtpHost": "a"}, {}, {}, {"smtpHost": None}], MAIL | {"smtpHost": None}, True),
        ("mail", [MAIL | LOGIN | {"smtpHost": "a"}, {}, {}, {"smtpHost": ""}], MAIL | {"smtpHost": ""}, True),
        ("mail", [LOGIN | {"smtpHost": "a"}, {}, {}, MAIL], MAIL | LOGIN | {"smtpHost": "a"}, False),
        ("mail", [MAIL | LOGIN, {}, {}, {"smtpHost": "b"}], MAIL | LOGIN | {"smtpHost": "b"}, False),
        (
            "pager",
            [
                {"url": "https://a", "projectKey": "OPS", "tls": {"cert": "c", "key": "k", "version": "v3"}},
                PAGER_SECRETS,
                {},
                {"url": "https://b"},
            ],
            {"url": "https://b", "projectKey": "OPS", "tls": {"version": "v3"}},
            True,
        ),
    ],
)
def test_a_secret_goes_only_to_the_host_that_it_was_written_for(load_levels, name, levels, expected, is_told):
    result = load_levels(*({name: each} if each else {} for each in levels))
    assert send(get_report(result)[name]) == expected
    assert list_remarks(result) == [Severity.ADVISORY] * is_told


def test_an_inherited_source_does_not_win_over_that_of_another_host(load_levels):
    shared, own = ({"headers": {"Authorization": each}} for each in ({"value": "shared"}, {"fromEnvVar": "OWN"}))
    result = load_levels({"webhook": A | shared}, {}, {}, {"webhook": B | own}, environ={"OWN": "own"})
    assert send(get_report(result)["webhook"]) == B | own


@pytest.mark.parametrize(
    ("shared", "at_load", "remarks", "gets_key"),
    [
        ("https://a.test/x", "https://a.test/y", [], True),
        ("https://a.test/x", "https://a.test@b.test/", [Severity.ADVISORY], False),
        (None, "https://a.test/y", [Severity.NOTE], False),
    ],
)
def test_a_secret_address_is_judged_at_each_sending(load_levels, tmp_path, shared, at_load, remarks, gets_key):
    if shared:
        (tmp_path / "shared").write_text(shared)
    (tmp_path / "own").write_text(at_load)
    result = load_levels(
        {"webhook": {"url": {"fromFile": "shared"}} | KEY}, {}, {}, {"webhook": {"url": {"fromFile": "own"}}}
    )
    section = get_report(result)["webhook"]
    assert list_remarks(result) == remarks
    assert "a.test" not in format_findings(result.findings)
    assert ("headers" in send(section)) is gets_key
    (tmp_path / "own").write_text("https://c.test/")
    assert send(section) == {"url": {"value": "https://c.test/"}}


def test_files_with_the_same_merge_keep_their_own_hosts(load_files):
    def write(name, webhook):
        job = {"name": name, "schedule": "@daily", "command": "true"}
        return json.dumps({"defaults": {"alert": {"report": {"webhook": webhook}}}, "jobs": [job]})

    shared = json.dumps({"sharedDefaults": {"alert": {"report": {"webhook": A | KEY}}}})
    result = load_files({"0.yaml": shared, "a.yaml": write("a", B | KEY), "b.yaml": write("b", B)}, path=".")
    assert [send(job.options.raw["alert"]["report"]["webhook"]) for job in result.config.jobs] == [B | KEY, B]


SHELL = {"shell": {"command": "true"}}


@pytest.mark.parametrize("hook", REPORTING_KEYS)
@pytest.mark.parametrize(
    ("blocks", "expected"),
    [
        ([{"webhook": A}, {}, {}, {"webhook": None} | SHELL], SHELL),
        ([{"webhook": A} | SHELL, {"webhook": None}, {}, {}], SHELL),
        ([{"webhook": A | BODY}, {}, {"webhook": None}, {"webhook": B}], {"webhook": B}),
        ([{"webhook": A}, {}, {}, {"webhook": {}}], {"webhook": A}),
        ([{"webhook": A}, {}, {"webhook": None}, {}], {}),
    ],
)
def test_null_drops_an_inherited_reporter(load_levels, hook, blocks, expected):
    result = load_levels(*blocks, hook=hook)
    assert get_report(result, hook) == expected
    told = [each for each in result.findings if hook in each.path and each.severity is Severity.ADVISORY]
    assert len(told) == (not expected)


@pytest.mark.parametrize(
    ("own", "remarks"),
    [("{report: {shell: }}", []), ("null", [Severity.ADVISORY]), ("{report: ~}", [Severity.ADVISORY])],
)
def test_an_empty_key_and_a_null_above_the_reporters_drop_nothing(load_files, own, remarks):
    defaults = json.dumps({"alert": {"report": SHELL}})
    result = load_files(f"defaults: {defaults}\njobs: [{{name: a, schedule: '@daily', command: x, alert: {own}}}]")
    assert (get_report(result), list_remarks(result)) == (SHELL, remarks)


def test_the_job_set_id_is_that_of_the_plain_merge(load_levels):
    shared = {"webhook": A | KEY} | SHELL
    merged = load_levels({}, {}, {}, shared | {"webhook": B | KEY}, hook="onFailure").config
    inherited = load_levels(shared, {}, {}, {"webhook": B, "shell": None}, hook="onFailure").config
    assert inherited.job_set_id == merged.job_set_id
    ((_, definition),) = definitions(inherited.jobs)
    assert definition.keys["onFailure"]["report"].keys() == {"webhook"}
    assert definition.keys["onFailure"]["report"]["webhook"].keys() == {"url", "headers"}


def test_the_message_of_a_refused_start_follows_the_same_rules(load_levels):
    result = load_levels({}, {"webhook": A | KEY} | SHELL, {"webhook": B, "shell": None}, {})
    blocks = [{name: send(section) for name, section in block.items()} for block in result.reporters]
    assert blocks == [{"webhook": A | KEY} | SHELL, {"webhook": B}]
