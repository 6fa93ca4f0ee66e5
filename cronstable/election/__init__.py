"""Leader election: the lease, its driver and the gate that checks leadership before each run."""
