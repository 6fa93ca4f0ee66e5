"""Lists the errors that an offline load has passed over, so that a command can insist on the values that it needs."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer, find_variable, locate
from cronstable.config.model import Gap
from cronstable.model.finding import KeyPath


def list_gaps(
    job_set: JobCollector, unset: Mapping[str, Sequence[KeyPath]], guessed: Mapping[str, Sequence[KeyPath]]
) -> Iterator[Gap]:
    """Yield each such error once for each job that has the value.

    ``unset`` has the unset variables' paths by file, and ``guessed`` those of them that have got a stand-in.
    """
    by_layer = defaultdict[tuple[str, KeyPath], list[Gap]](list)
    for finding, is_mistake in job_set.findings.passed_over.items():
        path = finding.path
        if path[:1] == ("jobs",):
            depth = 2  # The job's index is part of its layer's prefix.
        elif job_set.composed.is_in_defaults(path):
            depth = 1
        else:
            depth = 0
        is_unset, is_guessed = path in unset.get(finding.file, ()), path in guessed.get(finding.file, ())
        gap = Gap(finding, None, path[depth:], is_unset, is_mistake, is_guessed)
        if depth:
            by_layer[finding.file, path[:depth]].append(gap)
        else:
            yield gap
    if not by_layer:
        return
    for name in job_set.by_name:
        layers = job_set.list_layers(name)
        for layer in layers:
            gaps = by_layer.get((layer.document.file, layer.prefix), ())
            yield from (replace(gap, job=name) for gap in gaps if _is_in_force(layer, gap.path, layers))


def _is_in_force(layer: Layer, path: KeyPath, layers: Sequence[Layer]) -> bool:
    """Return False if an earlier one of the ``layers`` replaces the value that ``layer`` has at ``path``."""
    match path:
        case ("environment", step, *_):
            found = find_variable(layers, layer.list_variables().get(step, ""))
            return found is None or found[0] is layer
    # Other lists are concatenated.
    return any(isinstance(step, int) for step in path) or locate(layers, path)[0] is layer
