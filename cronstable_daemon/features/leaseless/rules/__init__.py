"""The pure rules of ``leaseless``. They use no I/O, clock or randomness. Start at ``rollout.py``."""
