"""A whole daemon exports spans."""

import sys
from datetime import UTC
from types import SimpleNamespace

from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from tests.daemons import Fleet, virtual

JOB = Job("a", "true", Schedule.parse("* * * * *", job_name="a", zone=UTC), JobOptions())


def only(exporter: InMemorySpanExporter) -> ReadableSpan:
    (span,) = exporter.get_finished_spans()
    return span


@virtual
async def test_a_daemon_traces_its_runs_and_exports_the_spans_when_it_stops(monkeypatch) -> None:
    exporter = InMemorySpanExporter()
    module = SimpleNamespace(OTLPSpanExporter=lambda session: exporter)
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", module)
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "3600000")
    async with Fleet(JOB, lasts=5.0).running() as fleet:
        fleet.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = "unused"
        node = await fleet.start()
        await fleet.wait_until(1)
        await node.stop()
    span = only(exporter)
    assert span.attributes["cronstable.outcome"] == "success"
    assert f"-{span.context.span_id:016x}-" in fleet.starts[0].env["TRACEPARENT"]
