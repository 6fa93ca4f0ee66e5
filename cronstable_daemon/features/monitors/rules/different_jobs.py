"""Words the message about nodes with different jobs."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from cronstable.model.cluster_view import JobDifference

MAX_DESCRIBED: Final = 3


def describe(here: str, differences: Sequence[JobDifference]) -> str:
    """Return sentences that name every node. Nodes that differ in the same way share a list of jobs."""
    groups: defaultdict[JobDifference, list[str]] = defaultdict(list)
    for difference in differences:
        groups[replace(difference, node="")].append(difference.node)
    sentences = []
    for difference, (first, *others) in list(groups.items())[:MAX_DESCRIBED]:
        sentences.append(f"Nodes {replace(difference, node=first).describe(here)}")
        if others:
            sentences.append(f"What holds for {first} also holds for {', '.join(others)}")
    rest = [node for nodes in list(groups.values())[MAX_DESCRIBED:] for node in nodes]
    if rest:
        sentences.append(f"The jobs also differ on {', '.join(rest)}")
    return ". ".join(sentences)
