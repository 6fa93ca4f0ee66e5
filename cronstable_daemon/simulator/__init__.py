"""A deterministic simulator that runs a cluster under faults and checks its invariants. Start at ``simulation.py``.

The nodes use the daemon's own rules. Time, the network and the store are simulated. See README.md.
``cli/simulate.py`` is ``cronstable simulate``, and ``public.py`` has the names of ``cronstable.testing.sim``.
"""
