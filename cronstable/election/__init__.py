"""Who leads: the lease, its driver, and the gate that asks before each run."""
