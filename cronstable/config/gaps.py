"""Lists what an offline load does not know, so that a command can insist on the values that it needs."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer, find_variable, locate
from cronstable.config.model import Gap, UnsetVariable
from cronstable.model.finding import Finding, KeyPath, ProblemKind, Severity

_COMPARED_WITH: Final[Mapping[str | int, tuple[str, ...]]] = {
    "executionTimeout": ("sla", "onFailure"),
    "killTimeout": ("sla",),
    **dict.fromkeys(("enabled", "memoryLimit", "priority", "monitorResources"), ()),
}
"""The other job keys whose advisories read a key. A key that is not listed may be read by all but ``_FREE_TEXT``."""
_FREE_TEXT: Final = ("command", "schedule", "environment", "workingDirectory")

type _LayerKey = tuple[str, KeyPath]
"""The file and the prefix of a ``Layer``."""


def list_gaps(
    job_set: JobCollector, unset: Mapping[str, Sequence[KeyPath]], guessed: Mapping[str, Sequence[KeyPath]]
) -> Iterator[Gap]:
    """Yield each error that the load has passed over, once for each job that has the value.

    ``unset`` has the unset variables' paths by file, and ``guessed`` those of them that have got a stand-in.
    """
    by_layer = defaultdict[_LayerKey, list[Gap]](list)
    for finding, is_mistake in job_set.findings.passed_over.items():
        prefix, path = _split_path(job_set, finding.path)
        is_unset = finding.path in unset.get(finding.file, ())
        is_guessed = finding.path in guessed.get(finding.file, ())
        gap = Gap(finding, None, path, is_unset, is_mistake, is_guessed)
        if prefix:
            by_layer[finding.file, prefix].append(gap)
        else:
            yield gap
    for name, gap in _select_in_force(job_set, by_layer):
        yield replace(gap, job=name)


def list_unset_variables(job_set: JobCollector, environ: Mapping[str, str]) -> dict[str, list[UnsetVariable]]:
    """Return the variables of each job that this machine lacks, even if they have a default."""
    by_layer = defaultdict[_LayerKey, list[UnsetVariable]](list)
    for (file, place), names in job_set.findings.references.items():
        prefix, path = _split_path(job_set, place)
        for name in names:
            if prefix and name not in environ:
                by_layer[file, prefix].append(UnsetVariable(path, name))
    by_job: dict[str, list[UnsetVariable]] = {}
    for job, variable in _select_in_force(job_set, by_layer):
        by_job.setdefault(job, []).append(variable)
    return by_job


def drop_unfounded(job_set: JobCollector, gaps: Iterable[Gap]) -> None:
    """Remove the advisories and notes that may rest on the stand-in for an unset variable."""
    stand_ins = defaultdict[_LayerKey, set[KeyPath]](set)
    for gap in gaps:
        is_schedule = gap.is_unset and gap.path[0] == "schedule"
        if gap.job is None and gap.is_guessed:
            stand_ins[gap.finding.file, ()].add(gap.path)
        elif gap.job is not None and (gap.is_guessed or is_schedule):
            for layer in job_set.list_layers(gap.job):
                stand_ins[layer.document.file, layer.prefix].add(gap.path[:1] if is_schedule else gap.path)

    def is_unfounded(finding: Finding) -> bool:
        if finding.severity is Severity.ERROR or finding.kind is ProblemKind.SKIPPED_CHECK:
            return False
        prefix, path = _split_path(job_set, finding.path)
        return any(_may_read(path, stand_in) for stand_in in stand_ins[finding.file, prefix])

    job_set.findings.remove(is_unfounded)


def _may_read(advised: KeyPath, stand_in: KeyPath) -> bool:
    """Return True if an advisory about one value of a job or a file may depend on another value."""
    if not advised:
        return False
    if advised[0] == stand_in[0]:
        return True
    if len(stand_in) > 1:
        return False  # It is a detail of one section, such as the port of a reporter.
    if stand_in[0] in _COMPARED_WITH:
        return advised[0] in _COMPARED_WITH[stand_in[0]]
    return advised[0] not in _FREE_TEXT


def _split_path(job_set: JobCollector, path: KeyPath) -> tuple[KeyPath, KeyPath]:
    """Return the prefix of the job or the defaults that a file's path is in, if any, and the rest of the path."""
    if path[:1] == ("jobs",):
        return path[:2], path[2:]  # The job's index is part of its layer's prefix.
    if job_set.composed.is_in_defaults(path):
        return path[:1], path[1:]
    return (), path


def _select_in_force[T: (Gap, UnsetVariable)](
    job_set: JobCollector, by_layer: Mapping[_LayerKey, Sequence[T]]
) -> Iterator[tuple[str, T]]:
    """Yield each job's name with each item about a value that the job has."""
    if not by_layer:
        return
    for name in job_set.by_name:
        layers = job_set.list_layers(name)
        for layer in layers:
            items = by_layer.get((layer.document.file, layer.prefix), ())
            yield from ((name, item) for item in items if _is_in_force(layer, item.path, layers))


def _is_in_force(layer: Layer, path: KeyPath, layers: Sequence[Layer]) -> bool:
    """Return False if an earlier one of the ``layers`` replaces the value that ``layer`` has at ``path``."""
    match path:
        case ("environment", step, *_):
            found = find_variable(layers, layer.list_variables().get(step, ""))
            return found is None or found[0] is layer
    # Other lists are concatenated.
    return any(isinstance(step, int) for step in path) or locate(layers, path)[0] is layer
