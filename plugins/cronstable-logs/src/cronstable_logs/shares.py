"""Shares a limit fairly."""

from collections.abc import Collection


def compute_share(sizes: Collection[int], total: int) -> int:
    """Return the largest share such that the sizes, each cut down to it, add up to at most ``total``."""
    left = len(sizes)
    for size in sorted(sizes):
        if size * left > total:
            return max(0, total // left)
        total, left = total - size, left - 1
    return max(sizes, default=0)
