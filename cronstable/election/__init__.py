"""Leader election: the lease, its driver and the gate that checks leadership before each run.

Start at ``manager.py``, which runs the configured backend. ``lease_backend.py`` drives a lease.
"""
