"""A dictionary with a limited number of keys."""

from collections import OrderedDict


class BoundedDict[K, V](OrderedDict[K, V]):
    """Forgets its oldest key when a new one would exceed ``limit``."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(key, value)
        if len(self) > self._limit:
            self.popitem(last=False)
