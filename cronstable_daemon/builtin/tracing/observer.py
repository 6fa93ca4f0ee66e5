"""Exports an OpenTelemetry span for each run. It needs the extra ``cronstable[otel]``.

The SDK reads its settings from ``OTEL_*`` and exports in its own thread. It is imported only if an endpoint is set.
"""

import logging
import math
from collections.abc import AsyncIterator, Callable, Mapping, MutableMapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial

lazy from opentelemetry.propagators.composite import CompositePropagator
lazy from opentelemetry.sdk.trace import TracerProvider
lazy from opentelemetry.trace import Span, StatusCode, set_span_in_context
lazy from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from cronstable.api import Host, Job, Observer, ObserverContext, Outcome, RunKey, RunRecord, Seconds
lazy from cronstable.api import export_system_cas

ENDPOINTS = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
PROTOCOLS = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
CREDENTIAL_PROVIDERS = (
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_CREDENTIAL_PROVIDER",
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_TRACES_CREDENTIAL_PROVIDER",
)
IMPORT_TIMEOUT: Seconds = 60.0
NAME_MAX_AGE: Seconds = 10.0
FLUSH_TIMEOUT: Seconds = 5.0
"""How long a stopping daemon waits for spans to be exported."""


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer | None]:
    """Provide the tracer if an endpoint is set, and wait briefly for its spans at shutdown."""
    threads = context.host.threads
    create = partial(create_tracer, context.environ, context.host.log, _NodeName(context.host).read)
    spans = await threads.run(create, timeout=IMPORT_TIMEOUT, lane="observers")
    yield spans
    if spans is not None:
        with suppress(TimeoutError):
            await threads.run(spans.close, timeout=FLUSH_TIMEOUT, lane="tracing")


class _NodeName:
    """The node's name, which a reload can change. A snapshot of thousands of jobs is too costly for each run."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._name = ""
        self._expires_at = -math.inf

    def read(self) -> str:
        now = self._host.clock.now().boot
        if now >= self._expires_at:
            self._name = self._host.snapshot().node_name
            self._expires_at = now + NAME_MAX_AGE
        return self._name


def create_tracer(environ: Mapping[str, str], log: logging.Logger, read_node: Callable[[], str]) -> RunSpans | None:
    """Create the tracer. Return None if tracing is off, or with a warning if the SDK is missing."""
    configured = next((name for name in ENDPOINTS if environ.get(name)), None)
    if configured is None or not _is_export_wanted(environ, log):
        return None
    try:
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import SERVICE_NAME, OTELResourceDetector, Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
        from requests import Session
    except ImportError as error:
        text = "%s is set, and the extra cronstable[otel] is not installed: runs are not traced (no module %s)"
        log.warning(text, configured, error.name)
        return None
    # Attributes given to the SDK override its variables, so look for the user's name in those first.
    name = environ.get("OTEL_SERVICE_NAME") or OTELResourceDetector().detect().attributes.get(SERVICE_NAME)
    provider = TracerProvider(resource=Resource.create({SERVICE_NAME: name or "cronstable"}), shutdown_on_exit=False)
    # The exporter would keep its connection until the next run, and lose that span if a firewall has forgotten it.
    session = Session()
    session.headers["Connection"] = "close"
    has_own_session = any(map(environ.get, CREDENTIAL_PROVIDERS))
    exporter = OTLPSpanExporter(session=None if has_own_session else session)
    if session.verify is True:  # No variable of the SDK names a CA, so requests would trust only those of certifi.
        with suppress(OSError):
            session.verify = export_system_cas(with_certifi=True)
    provider.add_span_processor(BatchSpanProcessor(exporter))
    return RunSpans(provider, environ, read_node)


def _is_export_wanted(environ: Mapping[str, str], log: logging.Logger) -> bool:
    """Apply the switches that the SDK leaves to its caller, and warn of values that cannot be followed."""
    exporters = _read_list(environ, "OTEL_TRACES_EXPORTER") or {"otlp"}
    if _read_list(environ, "OTEL_SDK_DISABLED") == {"true"} or "none" in exporters:
        return False
    if exporters.isdisjoint(("otlp", "otlp_proto_http", "otlp_proto_grpc")):
        log.warning("OTEL_TRACES_EXPORTER lacks otlp, which is the only supported exporter: runs are not traced")
        return False
    name = next((name for name in PROTOCOLS if environ.get(name)), PROTOCOLS[0])
    if _read_list(environ, name) - {"http/protobuf"}:
        log.warning("%s has no effect: spans are sent as http/protobuf, which collectors take on port 4318", name)
    return True


def _read_list(environ: Mapping[str, str], name: str) -> set[str]:
    return set(environ.get(name, "").lower().replace(",", " ").split())


class RunSpans(Observer):
    """Opens a span for each run. Spans are children of the daemon's own ``TRACEPARENT``, if it has one."""

    def __init__(self, provider: TracerProvider, environ: Mapping[str, str], read_node: Callable[[], str]) -> None:
        self._provider = provider
        self._read_node = read_node
        self._tracer = provider.get_tracer("cronstable")
        is_off = "none" in _read_list(environ, "OTEL_PROPAGATORS")
        self._propagator = CompositePropagator([] if is_off else [TraceContextTextMapPropagator()])
        own = {name.lower(): environ[name] for name in ("TRACEPARENT", "TRACESTATE") if name in environ}
        self._parent = self._propagator.extract(own)
        self._spans: dict[str, Span] = {}

    def on_starting(self, job: Job, key: RunKey, variables: MutableMapping[str, str]) -> None:
        """Start the span of a run, and add the environment variables that carry its context."""
        span = self._tracer.start_span(
            f"run {job.name}",
            context=self._parent,
            attributes={
                "cronstable.node": self._read_node(),
                "cronstable.job": job.name,
                "cronstable.tags": job.options.tags,
                "cronstable.run_id": key.run_id,
                "cronstable.attempt": key.attempt,
                "cronstable.trigger": key.trigger.value,
                "cronstable.scheduled_at": _format_time(key.scheduled_at),
            },
        )
        self._spans[key.run_id] = span
        carrier: dict[str, str] = {}
        self._propagator.inject(carrier, context=set_span_in_context(span))
        variables.update({name.upper(): value for name, value in carrier.items()})

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """End the span of a run. A run that never started has no outcome attribute."""
        span = self._spans.pop(key.run_id, None)
        if span is None:
            return
        if record is not None:
            span.set_attribute("cronstable.outcome", record.outcome.value)
            if record.exit_code is not None:
                span.set_attribute("process.exit.code", record.exit_code)
            if record.outcome is Outcome.FAILURE:
                span.set_status(StatusCode.ERROR, record.fail_reason)
        span.end()

    def close(self) -> None:
        """Export the remaining spans. This blocks."""
        self._provider.shutdown()


def _format_time(at: int | None) -> str:
    return "" if at is None else datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
