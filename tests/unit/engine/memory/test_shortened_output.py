"""Whatever shortens a job's output keeps the end of each stream, because errors come last."""

import json
from functools import partial

import anyio
import pytest
from cronstable_celery.client.results import _load_record
from cronstable_k8s.jobs.log_position import LogPosition
from cronstable_notify_apprise.services import open_service
from cronstable_notify_apprise.text import compose
from cronstable_notify_webhook.body import render_default
from sentry_sdk.serializer import serialize

from cronstable.api import HttpByteStream, Line, Outcome, Report, RunKey, RunRecord, template_variables
from cronstable.model.output import shorten_output
from cronstable.model.redaction import Mask
from cronstable_daemon.builtin import sentry, shell
from cronstable_daemon.builtin.check_ins.observer import build_body
from cronstable_daemon.builtin.http.answer import copy_answer
from cronstable_daemon.engine.memory.capture import StreamCapture
from cronstable_daemon.engine.memory.recent_output import truncate_line
from cronstable_daemon.engine.state.output_archive import keep_tail
from cronstable_daemon.engine.state.rules.records import MAX_RECORD_BYTES, encode
from tests.daemons import make_job

ENDS = ("END-OUT", "END-ERR")
FILLERS = {"lines": "line 1234\n", "one line": "word, ", "wide": "\N{SNOWMAN}\U0001f600 ", "escapes": '\x1b[1m"\\\n'}


def make_record(out, err):
    return RunRecord(RunKey("r", "job", None), Outcome.FAILURE, 1, 0.0, 1.0, 1.0, "exit code 1", stdout=out, stderr=err)


def make_variables(out, err):
    return template_variables(Report("onFailure", make_job(), make_record(out, err)))


def each_stream(shorten):
    return lambda *streams: " ".join(map(shorten, streams))


def save(text):
    capture = StreamCapture(100, 1 << 24, Mask(()).apply)
    capture.feed(text.encode())
    return capture.text()


def archive(out, err):
    data = encode({"stdout": keep_tail(out), "stderr": keep_tail(err)})
    assert len(data) <= MAX_RECORD_BYTES
    return data.decode()


def send_to_sentry(out, err, part):
    notifier = sentry.make(sentry.parse({"dsn": {"value": "http://k@localhost/1"}}), None)
    event = serialize(notifier.build_event(make_variables(out, err)), max_value_length=8192)
    return json.dumps(event[part])


def send_to_apprise(url, out, err):
    service, variables = open_service(url), make_variables(out, err)
    title, body = compose(service, variables["subject"], variables["message"])
    return service._apply_overflow(body, title, overflow="truncate")[0]["body"]


async def split(text):
    data = text.encode()
    for at in range(0, len(data), 65536):
        yield data[at : at + 65536]


async def read_answer(text):
    written = []

    async def write(data):
        written.append(data)

    await copy_answer(HttpByteStream(200, {}, None, split(text)), (), write)
    return b"".join(written).decode()


async def read_pod_log(text):
    position = LogPosition()
    lines = [line async for piece in split(text) for line in position.take(piece)]
    return b"\n".join([*lines, position.rest]).decode(errors="replace")


def read_task(out, err):
    returned = _load_record("t", lambda: {"status": "SUCCESS", "result": out})
    return returned.stdout + _load_record("t", lambda: {"status": "FAILURE", "traceback": err}).stderr


SHORTENERS = {
    "run record": each_stream(save),
    "long line of a live log": each_stream(lambda text: truncate_line(Line(1, "stdout", text, 0.0), 8000).text),
    "archive": archive,
    "queues": lambda out, err: "{0.stdout}{0.stderr}".format(shorten_output(make_record(out, err))),
    "mail": lambda out, err: make_variables(out, err)["message"],
    "shell": lambda out, err: str(shell.build_environment(make_variables(out, err))),
    "webhook": lambda out, err: render_default(make_variables(out, err), as_json=True),
    "check-in": lambda out, err: build_body(make_record(out, err)).decode(),
    "sentry": partial(send_to_sentry, part="extra"),
    "apprise": partial(send_to_apprise, "json://localhost"),
    "apprise, two lines": partial(send_to_apprise, "kodi://localhost"),
    "apprise, markdown": partial(send_to_apprise, f"discord://{'1' * 24}/{'a' * 64}"),
    "apprise, paging": partial(send_to_apprise, "pagerduty://key@key"),
    "apprise, sms": partial(send_to_apprise, f"twilio://AC{'a' * 32}:{'b' * 32}@15551230000/15551230001"),
    "http runner": each_stream(partial(anyio.run, read_answer)),
    "kubernetes runner": each_stream(partial(anyio.run, read_pod_log)),
    "celery runner": read_task,
}


def make_output(filler, size):
    return [f"{FILLERS[filler] * (size // len(FILLERS[filler]))}{end}\n" for end in ENDS]


@pytest.mark.parametrize("name", SHORTENERS)
def test_the_end_of_each_stream_is_kept(name):
    size = 1_200_000 if name in ("archive", "http runner", "kubernetes runner") else 100_000
    kept = {filler: SHORTENERS[name](*make_output(filler, size)) for filler in FILLERS}
    assert [(filler, end) for filler, text in kept.items() for end in ENDS if end not in text] == []


@pytest.mark.parametrize("filler", FILLERS)
def test_the_summary_of_a_report_keeps_the_end_of_the_error(filler):
    _, err = make_output(filler, 100_000)
    assert "END-ERR" in make_variables(None, err)["message"].partition("\n\n")[0]
    message = send_to_sentry(None, err, "message")
    assert message.startswith('"Cron job')
    assert message.endswith('END-ERR"')
