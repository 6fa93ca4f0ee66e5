"""Counts the history rows that an answer costs."""

from unittest.mock import patch

from cronstable.builtin.memory_state import MemoryStateStore
from tests.audits import ask


async def count_rows(node, path, query=()):
    """Return an answer, and the number of history rows that the store has returned for it."""
    counts, read = [], MemoryStateStore.read

    async def counting(self, stream, **keys):
        found = await read(self, stream, **keys)
        counts.append(len(found) * stream.startswith("runs/"))
        return found

    with patch.object(MemoryStateStore, "read", counting):
        return await ask(node, path, query), sum(counts)
