"""GET /metrics. A job's lines are cached until it changes, because a site can have 10,000 jobs."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from aiohttp import web
from msgspec import Struct

from cronstable.api import HostSnapshot, make_judge
from cronstable_daemon.builtin.web.documents import metric_samples
from cronstable_daemon.builtin.web.documents.cluster_runs import find_slow_jobs, get_measured_runs
from cronstable_daemon.builtin.web.documents.metric_families import CLUSTER, Family
from cronstable_daemon.builtin.web.documents.metric_samples import Sample, SampleInputs
from cronstable_daemon.builtin.web.documents.metric_text import format_samples, join_families
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.builtin.web.server.certificates import CertificateExpiryReader
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import CachedBody, accepts
from cronstable_daemon.builtin.web.server.routes import TEXT, Route
from cronstable_daemon.builtin.web.server.streams import StreamSender

OPEN_METRICS: Final = "application/openmetrics-text"
FORMAT_VERSIONS: Final = {TEXT: "0.0.4", OPEN_METRICS: "1.0.0"}
MAX_PAGE_AGE: Final = 0.5
"""Seconds for which a rendered metrics page is reused."""
_EOF: Final = b"# EOF\n"


class _RenderedPage(Struct, frozen=True):
    at: float
    body: CachedBody


class _RenderedJob(Struct, frozen=True):
    """A job's sample lines, by their family, and the inputs that they were built from."""

    inputs: SampleInputs
    lines: dict[Family, bytes]


class MetricsEndpoint:
    """The handler of GET /metrics. It renders one page at a time."""

    def __init__(self, context: ApiContext, streams: StreamSender, certificates: CertificateExpiryReader) -> None:
        self._context = context
        self._streams = streams
        self._certificates = certificates
        self._renderers = {media: _PageRenderer(media, context.host.log) for media in FORMAT_VERSIONS}
        self._pages: dict[str, _RenderedPage] = {}
        self._lock = asyncio.Lock()

    def make_route(self) -> Route:
        """Return the /metrics route, as the present settings describe it."""
        is_public = self._context.settings.metrics.public
        return Route(
            "GET", "/metrics", self._get, "Get Prometheus metrics", media=(TEXT, OPEN_METRICS), public=is_public
        )

    async def _get(self, request: web.Request) -> web.Response:
        media = OPEN_METRICS if accepts(request, OPEN_METRICS) else TEXT
        async with self._lock:
            now = self._context.wall
            page = self._pages.get(media)
            if page is None or not 0 <= now - page.at < MAX_PAGE_AGE:
                page = self._pages[media] = _RenderedPage(now, await self._render(media))
            return await self._context.respond_compressed(request, page.body)

    async def _render(self, media: str) -> CachedBody:
        await self._certificates.refresh()
        snapshot = await self._context.refresh_runs()
        slow = find_slow_jobs(snapshot, self._context.wall)
        judge = make_judge(snapshot)
        listed = add_removed(snapshot)
        health = {name: judge.judge(job) for name, job in listed.jobs.items()}
        runs = {name: get_measured_runs(snapshot, job) for name, job in listed.jobs.items()}
        # A starting daemon may still restore its counters, and that step would look like new runs.
        has_counters = snapshot.ready or (snapshot.state is None and snapshot.standby is None)
        jobs = metric_samples.collect_job_facts(listed, slow, health, runs) if has_counters else ()
        render = partial(
            self._renderers[media].render, snapshot, jobs, self._streams.count, self._certificates.expiry_times
        )
        body = await self._context.render_in_thread(render)
        content_type = f"{media}; version={FORMAT_VERSIONS[media]}; charset=utf-8"
        return CachedBody(body, {"Content-Type": content_type, "Vary": "Accept, Accept-Encoding"})


class _PageRenderer:
    """Renders the metrics page in one format. A section that fails is left out and logged once until it recovers."""

    def __init__(self, media: str, log: logging.Logger) -> None:
        self._is_open_metrics = media == OPEN_METRICS
        self._log = log
        self._jobs: dict[str, _RenderedJob] = {}
        self._failing: set[str] = set()

    def render(
        self,
        snapshot: HostSnapshot,
        jobs: Iterable[SampleInputs],
        streams: int,
        certificates: Mapping[tuple[str, str], float],
    ) -> bytes:
        sections: dict[str, Callable[[], bytes]] = {
            "daemon": lambda: self._encode(metric_samples.collect_daemon(snapshot)),
            "jobs": lambda: self._render_jobs(jobs),
            "work": lambda: self._encode(metric_samples.collect_work(snapshot)),
            "admission": lambda: self._encode(metric_samples.collect_admission(snapshot)),
            "web": lambda: self._encode(metric_samples.collect_web(snapshot, streams, certificates)),
            "state": lambda: self._encode(metric_samples.collect_state(snapshot)),
            "cluster": lambda: self._encode(metric_samples.collect_cluster(snapshot)),
        }
        parts = []
        for name, render in sections.items():
            try:
                parts.append(render())
                self._failing.discard(name)
            except Exception:  # noqa: BLE001 - bad data from a plugin must not break the other sections
                if name not in self._failing:
                    self._log.exception("web: the metrics of %s are left out", name)
                self._failing.add(name)
                if name == "cluster":
                    parts.append(self._encode([(CLUSTER, (), 0)]))
        return b"".join([*parts, _EOF if self._is_open_metrics else b""])

    def _render_jobs(self, jobs: Iterable[SampleInputs]) -> bytes:
        """Render the jobs that changed, and join the lines of all jobs."""
        previous = self._jobs
        self._jobs = {}
        for facts in jobs:
            entry = previous.get(facts.job.name)
            if entry is None or entry.inputs != facts:
                entry = _RenderedJob(facts, format_samples(metric_samples.collect_job(facts)))
            self._jobs[facts.job.name] = entry
        return join_families((entry.lines for entry in self._jobs.values()), is_open_metrics=self._is_open_metrics)

    def _encode(self, samples: Iterable[Sample]) -> bytes:
        return join_families([format_samples(samples)], is_open_metrics=self._is_open_metrics)
