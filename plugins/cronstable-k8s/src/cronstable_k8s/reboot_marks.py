"""Reboot marks as one JSON annotation: ``{"jobSetId", "jobs", "nonces", "others"}``.

``nonces`` lets a writer recognise its recent marks after a lost answer. ``others`` holds earlier job sets, newest
first, because nodes with different configurations share the Lease during a rollout.
"""

import json
from collections.abc import Mapping
from typing import Final

from msgspec import Struct, to_builtins

from cronstable_k8s.record import coerce, parse_object

MAX_MARKS: Final = 512
"""Number of marks kept across all job sets. The current job set has priority, then the newest."""

NONCES_KEPT: Final = 16
"""Number of recent nonces kept. Few are needed, because a lost answer is retried within seconds."""


class _JobSet(Struct, frozen=True, rename="camel"):
    job_set_id: str
    jobs: tuple[str, ...]
    nonces: Mapping[str, str]


def list_jobs(text: str | None, job_set_id: str) -> frozenset[str]:
    """Return the marked jobs of a job set."""
    return frozenset(job for job_set in _decode(text) if job_set.job_set_id == job_set_id for job in job_set.jobs)


def find_nonce(text: str | None, job_set_id: str, job: str) -> str | None:
    """Return the nonce of a recent mark, or None."""
    return next((s.nonces.get(job) for s in _decode(text) if s.job_set_id == job_set_id), None)


def add(text: str | None, job_set_id: str, job: str, nonce: str) -> str:
    """Return the annotation text with one more mark."""
    job_sets = _decode(text)
    current = next((job_set for job_set in job_sets if job_set.job_set_id == job_set_id), _JobSet(job_set_id, (), {}))
    nonces = dict([*current.nonces.items(), (job, nonce)][-NONCES_KEPT:])
    kept = [_JobSet(job_set_id, (*current.jobs, job), nonces)]
    room = MAX_MARKS - len(kept[0].jobs)
    for job_set in job_sets:
        if job_set.job_set_id != job_set_id and room > 0:
            jobs = job_set.jobs[-room:]
            kept.append(_JobSet(job_set.job_set_id, jobs, job_set.nonces))
            room -= len(jobs)
    first, *others = to_builtins(kept)
    return json.dumps({**first, "others": others} if others else first, ensure_ascii=False)


def _decode(text: str | None) -> list[_JobSet]:
    """Decode the annotation. Damaged parts are skipped one by one, because a lost mark makes its job run again."""
    document = parse_object(text)
    job_sets = []
    for item in (document, *coerce(document.get("others"), list[object], [])):
        match item:
            case {"jobSetId": str(job_set_id), "jobs": list(jobs), **rest}:
                stored = coerce(rest.get("nonces"), dict[str, object], {})
                nonces = {job: nonce for job, nonce in stored.items() if isinstance(nonce, str)}
                job_sets.append(_JobSet(job_set_id, tuple(job for job in jobs if isinstance(job, str)), nonces))
    return job_sets
