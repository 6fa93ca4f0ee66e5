"""Our text of metrics equals that of prometheus-client, byte for byte."""

import math
from itertools import accumulate
from types import SimpleNamespace

import pytest
from prometheus_client import core, exposition
from prometheus_client.openmetrics import exposition as open_metrics

from cronstable.api import Histogram
from cronstable_daemon.builtin.web.documents.metric_families import JOB_FAMILIES, NODE_FAMILIES, Family
from cronstable_daemon.builtin.web.documents.metric_text import format_samples, join_families

NAMES = ["plain", "", 'a"b\\c\nd\re\\n', "{0} {x} }{ %s", "# é \U0001f600\t\0", "lone \udc80", "le"]
NUMBERS = [0, True, 1e-7, 0.1, 999_999.9, 1e6, 1_800_000_000.25, 10**15, 1e16, 1.5e22, -2e9]
NUMBERS += [math.inf, -math.inf, math.nan]
FAMILIES = [
    *NODE_FAMILIES,
    *JOB_FAMILIES,
    Family("odd", "counter", 'a "b" \\ {0}\nc', ("z", "a")),
    Family("odd_seconds", "histogram", "Labels on both sides of le.", ("z", "a")),
]
TYPES = {
    "counter": core.CounterMetricFamily,
    "gauge": core.GaugeMetricFamily,
    "histogram": core.HistogramMetricFamily,
}


def make_samples(number, name):
    for family in FAMILIES:
        labels = tuple(name + "'" * index for index in range(len(family.labels)))
        histogram = Histogram((1e-5, len(name) + 1, 2e6), (1, 0, 3_000_000, 2), number)
        yield family, labels, histogram if family.kind == "histogram" else number


def render_with_library(library, samples):
    metrics = {family: TYPES[family.kind](family.name, family.description, labels=family.labels) for family in FAMILIES}
    for family, labels, value in samples:
        # The library does not escape carriage returns and cannot encode lone surrogates.
        texts = [label.replace("\r", "\\r").encode("utf-8", "replace").decode() for label in labels]
        if isinstance(value, Histogram):
            bounds = [*(repr(float(bound)) for bound in value.bounds), "+Inf"]
            metrics[family].add_metric(texts, list(zip(bounds, accumulate(value.counts), strict=True)), value.total)
        else:
            metrics[family].add_metric(texts, value)
    return library.generate_latest(SimpleNamespace(collect=metrics.values)).removesuffix(b"# EOF\n")


@pytest.mark.parametrize("library", [exposition, open_metrics], ids=["text", "OpenMetrics"])
def test_every_family_is_written_as_the_library_writes_it(library):
    groups = [[sample for name in NAMES for sample in make_samples(1, name)]]
    groups += [list(make_samples(number, "job")) for number in NUMBERS]
    ours = join_families(map(format_samples, groups), is_open_metrics=library is open_metrics)
    theirs = render_with_library(library, [sample for group in groups for sample in group])
    assert ours.split(b"\n") == theirs.split(b"\n")
