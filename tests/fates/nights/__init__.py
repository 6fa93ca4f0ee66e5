"""Jobs that are due only twice, on two "nights". Faults strike around the first, and the second must be whole.

The jobs have the keys of the production guide, and the daemons its timings. No other job warms anything up.

    python -m tests.fates.nights --seeds 0-200
    python -m tests.fates.nights --seed 17 --verbose
"""
