"""Each check of the notifier contract catches faults that are planted in the example, and names their remedy."""

from pathlib import Path
from typing import get_args

import anyio
import pytest

from cronstable.api import HealthEvent, JobEvent
from cronstable.config import format_findings
from cronstable.plugin.manager import load_plugins
from cronstable.testing import _receiver
from cronstable.testing._loading import load_texts
from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness
from tests.unit.testing.planted_plugins import find_check, install, list_cases, read_failure

EXAMPLE = Path(__file__).parents[3] / "example/plugin-notifier/src/cronstable_chat"
SOURCE = "import anyio, asyncio, base64, contextlib, hmac, httpx, jinja2, logging, sys\n" + "".join(
    (EXAMPLE / name).read_text().replace("cronstable_chat.notifier", "planted")
    for name in ("__init__.py", "notifier.py")
)
SECTION = '{room: "http://${RECEIVER}/", token: {value: "${SECRET}"}}'

BODY = 'json.dumps({"text": text}).encode()'
POST = 'answer = await http.request("POST", self._room, headers=headers, content=body, timeout=10)'
JUDGE = "api.check_delivery("
FOLLOW = "answer = await http.request({}, answer.headers['location'], content={}, timeout=10)"
BLOCKING = "httpx.post(self._room, content=body, verify=False, timeout=None).status_code"


def before(place, *lines):
    return {place: "\n        ".join([*lines, place])}


def catch(kind, action):
    return {POST: f"try: {POST}\n        except {kind}: {action}"}


def at_status(condition, action):
    return before(JUDGE, f"if answer.status {condition}: {action}")


def add_receivers(ids, close=None):
    methods = f"async def list_receivers(self): return {ids}\n    async def send_to(self, _, m): await self.send(m)\n"
    if close:
        methods += f"    async def close_incident(self, _, message): {close}\n"
    return {"async def send(": f"{methods}    async def send("}


CLOSES = {"schema=SCHEMA": "schema=SCHEMA, closes_incidents=True"}
FAULTS = [
    ("every_event", before(POST, "message.job"), "for a LeaderChange. Only a Report has a job"),
    ("every_event", before(POST, "variables['stderr'].strip()"), "without captured output"),
    ("every_event", before(POST, "if variables['success']: return"), "add 'onSuccess' to the harness's `ignores`"),
    ("every_event", {BODY: "b'{}'"}, "lacks the job's name"),
    ("every_event", before(JUDGE, "return answer"), "Return a short text"),
    ("every_event", before(JUDGE, "json.loads(answer.content)['ok']"), "set the harness's `answer`"),
    ("every_event", before("self._host = host", "asyncio.get_running_loop()"), "connect in `send`"),
    ("every_event", {"parse=parse": "parse=lambda _: None"}, "Give the section a recipient"),
    ("every_event", {'name="chat"': 'name="talk"'}, "Correct the name in the harness"),
    ("every_event", {"https?": "https"}, "Correct the harness's section"),
    ("hostile", {BODY: """('{"a": "%s"}' % " ".join(text.split())).encode()"""}, "not valid JSON"),
    ("hostile", {BODY: "json.dumps(text, ensure_ascii=False).encode()"}, "a file name that is not UTF-8"),
    ("hostile", {"application/json": "application/x-www-form-urlencoded"}, "urlencode"),
    ("hostile", before(POST, "text.format()"), "format fields"),
    ("hostile", before(POST, "headers['Title'] = variables['subject']"), "in the job's name"),
    ("hostile", before("body =", "if '{{' in text: text = jinja2.Template(text).render()"), "was evaluated"),
    ("hostile", before(POST, """if '", "' in text: body = ('{"a": "%s"}' % variables["stderr"]).encode()"""), "a key"),
    ("hostile", before(POST, "if 'forged: b' in text: headers['forged'] = 'b'"), "has added a header"),
    ("environment", {BODY: "json.dumps(variables).encode()"}, "Send chosen fields"),
    ("no_secret", {"{answer.status}": "{answer.content}"}, "The secret is in the error"),
    ("no_secret", before(POST, "self._host.log.debug('%s', headers)"), "The secret is in the log"),
    ("no_secret", before(POST, "logging.getLogger('sdk').debug(token)"), "The secret is in the log: sdk"),
    ("no_secret", before(JUDGE, "return token"), "The secret is in a result"),
    ("no_secret", add_receivers("[self._token.value]"), "The secret is in a result"),
    ("printed", before(POST, "print(headers)"), "Remove the `print`"),
    ("printed", catch("OSError", "print(token, file=sys.stderr); raise"), "Remove the `print`"),
    ("reaches", {'f"Bearer': '"Bearer'}, "the `f` of an f-string"),
    ("reaches", {"await self._token.reveal(self._host)": "self._token"}, "secret.reveal(host)"),
    ("reaches", {"await self._token": "self._token"} | before(POST, "token.close()"), "await secret"),
    ("schema", {'"examples"': '"required": ["room"], "examples"'}, "Remove `required`"),
    ("temporary", before(JUDGE, "return"), "counts as delivered"),
    ("temporary", before(JUDGE, "raise api.NotDelivered('no')"), "does not retry"),
    ("temporary", before(POST, "if hasattr(self, 'sent'): return", "self.sent = True"), "second try"),
    ("lost_answer", catch("OSError", POST), "posts the message 2 times"),
    ("lost_answer", catch("OSError", "return"), "drops the connection, send returns"),
    ("lost_answer", catch("OSError", "raise api.NotDelivered('no')"), "does not retry"),
    ("lost_answer", catch("OSError", "del self._room; raise"), "discard a connection"),
    ("http_status", at_status("< 400", "return"), "redirects with 301, send returns"),
    ("http_status", at_status("== 307", "return"), "redirects with 307, send returns"),
    ("http_status", at_status("== 500", "return"), "answers 500, send returns"),
    ("http_status", at_status("not in (403, 503)", "return"), "answers 500, send returns"),
    ("http_status", at_status("== 429", "raise api.NotDelivered('busy', retry=True, after=1000)"), "in seconds"),
    ("http_status", at_status("== 429", "return"), "answers 429 with Retry-After, send returns"),
    ("http_status", at_status("== 401", "return"), "answers 401, send returns"),
    ("http_status", at_status("in range(400, 500)", "raise api.NotDelivered('no')"), "does not retry"),
    ("http_status", at_status("== 502", "raise api.NotDelivered('no')"), "does not retry"),
    ("http_status", at_status("not in (200, 403)", "raise OSError"), "retries in vain"),
    ("http_status", at_status("== 429", "answer.headers['retry-after']"), "answers 429, send raises KeyError"),
    ("http_status", at_status("== 400", "raise api.NotDelivered(str(answer.content))"), "The secret is in the error"),
    ("http_status", at_status("in (301, 302)", FOLLOW.format("'GET'", "b''")), "may drop the body"),
    ("refusal", before(JUDGE, "raise OSError"), "retries in vain"),
    ("refusal", before(JUDGE, "raise ValueError"), "does not log its text"),
    ("timeout", catch("TimeoutError", "return"), "counts as delivered"),
    ("timeout", catch("TimeoutError", "raise OSError(token)"), "The secret is in the error"),
    ("timeout", {"timeout=10": "timeout=600"}, "set `longest_send`"),
    ("slow", {POST: f"answer = api.HttpResponse({BLOCKING}, {{}}, b'')"}, "blocked the event loop"),
    ("cancelled", catch("BaseException", "raise OSError"), "has not passed its cancellation on"),
    ("cancelled", {POST: f"with anyio.CancelScope(shield=True): {POST}"}, "Neither shield"),
    ("cancelled", catch("BaseException", "del self._room; raise"), "discard a connection"),
    ("stable_ids", add_receivers("[str(id(self))]"), "one digest for each"),
    ("stable_ids", add_receivers("['a', 'a']"), "one digest for each"),
    ("incident", add_receivers("['a']", close="pass"), "Set `closes_incidents`"),
    ("incident", CLOSES, "Set `closes_incidents`"),
    ("incident", add_receivers("['a']", close="{}[message.job.name]") | CLOSES, "do not remember it"),
]


def plant(monkeypatch, changes):
    source = SOURCE
    for old, new in changes.items():
        assert source.count(old) == 1, old
        source = source.replace(old, new)
    install(monkeypatch, source)


@pytest.mark.release
class TestPager(NotifierContract):
    """The example passes too if it leaves out an event, follows redirects, and demands a certain answer."""

    @pytest.fixture
    def harness(self, monkeypatch):
        changes = before(POST, "if variables['event'] == 'onSuccess': return")
        follow = "if answer.status in range(300, 400): " + FOLLOW.format("'POST'", "body")
        changes |= before(
            JUDGE, follow, "assert answer.status >= 400 or (answer.status, answer.content) == (202, b'ok')"
        )
        plant(monkeypatch, changes | add_receivers("['a', 'b']", close="pass") | CLOSES)
        return NotifierHarness("chat", SECTION, answer=(202, b"ok"), ignores={"onSuccess"})


ONLY_THE_CLUSTER = before("variables = api", "if not isinstance(message, api.LeaderChange | api.QuorumLoss): return")
OTHER_EVENTS = {*get_args(JobEvent), *get_args(HealthEvent)}


class TestClusterNotifier(NotifierContract):
    """A notifier for only ``leader_change`` and ``quorum_loss`` passes."""

    @pytest.fixture
    def harness(self, monkeypatch):
        plant(monkeypatch, ONLY_THE_CLUSTER)
        return NotifierHarness("chat", SECTION, ignores=OTHER_EVENTS)


def test_a_fault_of_a_cluster_notifier_is_caught(monkeypatch):
    plant(monkeypatch, ONLY_THE_CLUSTER | {"{answer.status}": "{answer.content}"})
    harness = NotifierHarness("chat", SECTION, ignores=OTHER_EVENTS)
    assert "The secret is in the error" in read_failure(NotifierContract, "no_secret", harness)


def test_a_harness_cannot_ignore_every_event(monkeypatch):
    plant(monkeypatch, {})
    harness = NotifierHarness("chat", SECTION, ignores={*OTHER_EVENTS, "leader_change", "quorum_loss"})
    assert "lists every event" in read_failure(NotifierContract, "refusal", harness)


@pytest.mark.parametrize(("check", "changes", "remedy"), list_cases(FAULTS))
def test_a_planted_fault_is_caught(monkeypatch, check, changes, remedy):
    plant(monkeypatch, changes)
    if remedy in ("blocked the event loop", "Neither shield"):  # These hang until the receiver gives up.
        monkeypatch.setattr(_receiver, "LONGEST_SILENCE", 0.2)
    assert remedy in read_failure(NotifierContract, check, NotifierHarness("chat", SECTION))


def test_each_check_has_a_planted_fault():
    assert {find_check(NotifierContract, fault[0]) for fault in FAULTS} == set(NotifierContract.kit_tests())


@pytest.mark.parametrize(
    ("header", "sends_secret"),
    [
        ("Basic {base64.b64encode(b'me:' + token.encode()).decode()}", True),
        ("{hmac.new(token.encode(), body, 'sha256').hexdigest()}", False),
    ],
)
def test_a_secret_may_be_encoded_or_only_sign(monkeypatch, header, sends_secret):
    plant(monkeypatch, {"Bearer {token}": header})
    harness = NotifierHarness("chat", SECTION, sends_secret=sends_secret)
    anyio.run(NotifierContract().test_the_secret_reaches_the_receiver, harness)


def test_the_example_takes_a_missing_key_from_the_defaults(monkeypatch):
    plant(monkeypatch, {})
    jobs = "jobs: [{name: a, command: x, schedule: '@daily', alert: {report: {chat: {room: 'https://example.org'}}}}]\n"
    defaults = "defaults: {alert: {report: {chat: {token: {value: sesame}}}}}"
    assert "`token` is missing" in format_findings(load_texts(jobs, load_plugins({}), {}).findings)
    result = load_texts(jobs + defaults, load_plugins({}), {})
    assert result.config, format_findings(result.findings)


def test_a_harness_must_use_the_secret_of_the_kit(monkeypatch):
    plant(monkeypatch, {})
    harness = NotifierHarness("chat", SECTION.replace("${SECRET}", "sesame"))
    assert "Write the secret" in read_failure(NotifierContract, "no_secret", harness)
