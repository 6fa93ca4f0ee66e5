"""A deterministic simulator that runs a cluster under faults and checks its invariants.

    from cronstable.testing.sim import Kind, Setup, simulate

    result = simulate(Setup(jobs=jobs, backend="etcd", nodes=5, seconds=86_400, seed="7", kinds=(Kind.KILL,)))
    assert not result.violations, result.violations

The same version, setup and seed give the same log, byte for byte. See cronstable_daemon/simulator/README.md.
The simulator belongs to the daemon. This module only forwards the names of its ``public.py``, so start there.
"""

from importlib import import_module


def __getattr__(name: str) -> object:
    """Import a public name on use (PEP 562)."""
    public = import_module("cronstable_daemon.simulator.public")
    if name not in ("__all__", *public.__all__):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(public, name)
