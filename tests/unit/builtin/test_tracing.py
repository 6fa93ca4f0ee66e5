"""Tests run spans with an in-memory exporter."""

import logging
import sys
from datetime import UTC
from types import SimpleNamespace

import pytest
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.builtin.tracing.observer import RunSpans, create_tracer

JOB = Job("a", "true", Schedule.parse("* * * * *", job_name="a", zone=UTC), JobOptions())
KEY = RunKey("r1", "a", 1_800_000_000, 1, Trigger.RETRY)
LOG = logging.getLogger("test")
PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def spans(environ: dict[str, str] | None = None) -> tuple[RunSpans, InMemorySpanExporter]:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    return RunSpans(provider, environ or {}, lambda: "n"), exporter


def begin(maker: RunSpans) -> dict[str, str]:
    variables: dict[str, str] = {}
    maker.on_starting(JOB, KEY, variables)
    return variables


def record(outcome: Outcome, code: int | None) -> RunRecord:
    return RunRecord(KEY, outcome, code, 0.0, 1.0, 1.0, fail_reason="retcode=3" if code else None)


def only(exporter: InMemorySpanExporter) -> ReadableSpan:
    (span,) = exporter.get_finished_spans()
    return span


def test_a_run_is_one_span_and_passes_its_context_to_the_process() -> None:
    maker, exporter = spans()
    variables = begin(maker)
    maker.on_ended(JOB, KEY, record(Outcome.SUCCESS, 0))
    span = only(exporter)
    context = span.get_span_context()
    assert context is not None
    assert variables["TRACEPARENT"].startswith(f"00-{context.trace_id:032x}-{context.span_id:016x}-")
    assert span.name == "run a"
    assert span.attributes is not None
    assert dict(span.attributes) == {
        "cronstable.node": "n",
        "cronstable.job": "a",
        "cronstable.tags": (),
        "cronstable.run_id": "r1",
        "cronstable.attempt": 1,
        "cronstable.trigger": "retry",
        "cronstable.scheduled_at": "2027-01-15T08:00:00Z",
        "cronstable.outcome": "success",
        "process.exit.code": 0,
    }


def test_a_failure_is_an_error_with_its_reason() -> None:
    maker, exporter = spans()
    begin(maker)
    maker.on_ended(JOB, KEY, record(Outcome.FAILURE, 3))
    status = only(exporter).status
    assert (status.status_code, status.description) == (StatusCode.ERROR, "retcode=3")


def test_a_run_with_nothing_to_do_is_no_error() -> None:
    maker, exporter = spans()
    begin(maker)
    maker.on_ended(JOB, KEY, RunRecord(KEY, Outcome.SKIPPED, 99, 0.0, 1.0, 1.0, skip_reason="nothing-to-do"))
    span = only(exporter)
    assert span.status.status_code is StatusCode.UNSET
    assert (span.attributes["cronstable.outcome"], span.attributes["process.exit.code"]) == ("skipped", 99)


def test_the_daemon_s_own_traceparent_is_the_parent_of_every_run() -> None:
    maker, exporter = spans({"TRACEPARENT": PARENT})
    variables = begin(maker)
    maker.on_ended(JOB, KEY, record(Outcome.SUCCESS, 0))
    parent = only(exporter).parent
    assert parent is not None
    assert f"{parent.span_id:016x}" == "b7ad6b7169203331"
    assert variables["TRACEPARENT"].split("-")[1] == "0af7651916cd43dd8448eb211c80319c"
    assert variables["TRACEPARENT"] != PARENT


def test_a_run_that_never_started_ends_its_span_without_an_outcome() -> None:
    maker, exporter = spans()
    begin(maker)
    maker.on_ended(JOB, KEY, None)
    maker.on_ended(JOB, KEY, None)
    assert "cronstable.outcome" not in (only(exporter).attributes or {})


@pytest.mark.parametrize(
    "environ", [{}, {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318", "OTEL_SDK_DISABLED": "true"}]
)
def test_without_an_endpoint_there_are_no_spans(environ: dict[str, str]) -> None:
    assert create_tracer(environ, LOG, str) is None


@pytest.mark.parametrize(
    ("name", "value", "spans", "has_context", "is_warned"),
    [
        ("OTEL_SDK_DISABLED", " TRUE ", 0, False, False),
        ("OTEL_SDK_DISABLED", "false", 1, True, False),
        ("OTEL_TRACES_EXPORTER", "none", 0, False, False),
        ("OTEL_TRACES_EXPORTER", "None ", 0, False, False),
        ("OTEL_TRACES_EXPORTER", "", 1, True, False),
        ("OTEL_TRACES_EXPORTER", "console, otlp", 1, True, False),
        ("OTEL_TRACES_EXPORTER", "zipkin", 0, False, True),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf", 1, True, False),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", 1, True, True),
        ("OTEL_PROPAGATORS", "none", 1, False, False),
    ],
)
def test_the_standard_switches_are_followed(monkeypatch, caplog, name, value, spans, has_context, is_warned) -> None:
    exporter, variables = InMemorySpanExporter(), {}
    module = SimpleNamespace(OTLPSpanExporter=lambda session: exporter)
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", module)
    if tracer := create_tracer({"OTEL_EXPORTER_OTLP_ENDPOINT": "unused", name: value}, LOG, str):
        tracer.on_starting(JOB, KEY, variables)
        tracer.on_ended(JOB, KEY, None)
        tracer.close()
    found = (len(exporter.get_finished_spans()), "TRACEPARENT" in variables, name in caplog.text)
    assert found == (spans, has_context, is_warned)


def test_an_endpoint_without_the_otel_extra_is_logged(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", None)
    assert create_tracer({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}, LOG, str) is None
    assert "cronstable[otel]" in caplog.text


@pytest.mark.parametrize(
    ("name", "attributes", "wanted"),
    [("", "team=a", "cronstable"), ("", "team=a,service.name=b", "b"), ("c", "team=a,service.name=b", "c")],
)
def test_the_user_s_service_name_and_attributes_win(monkeypatch, name, attributes, wanted) -> None:
    exporter = InMemorySpanExporter()
    module = SimpleNamespace(OTLPSpanExporter=lambda session: exporter)
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", module)
    monkeypatch.setenv("OTEL_SERVICE_NAME", name)
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", attributes)
    tracer = create_tracer({"OTEL_EXPORTER_OTLP_ENDPOINT": "unused"}, LOG, str)
    begin(tracer)
    tracer.on_ended(JOB, KEY, None)
    tracer.close()
    found = only(exporter).resource.attributes
    assert (found["service.name"], found["team"]) == (wanted, "a")


def test_no_connection_stays_open_between_exports_unless_the_user_provides_the_session(monkeypatch):
    sessions = []
    module = SimpleNamespace(OTLPSpanExporter=lambda session: sessions.append(session) or InMemorySpanExporter())
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", module)
    for more in ({}, {"OTEL_PYTHON_EXPORTER_OTLP_HTTP_CREDENTIAL_PROVIDER": "own"}):
        create_tracer({"OTEL_EXPORTER_OTLP_ENDPOINT": "unused", **more}, LOG, str).close()
    assert [session and session.headers["connection"] for session in sessions] == ["close", None]
