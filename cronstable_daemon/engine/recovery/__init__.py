"""Adopts the runs of other daemons, or records them as interrupted. Start at ``interruptions.py``.

A run is *open* until its end is recorded. Other daemons find an open run by its claim, or in its daemon's *run list*
in the state store. To *resolve* the open run of a lost daemon is to find out whether it has ended, is still going or
was interrupted.

A *durable* run executes in an external engine, and outlives its daemon. A daemon *follows* such a run until it ends,
or *leaves* it for another daemon to *adopt*. See README.md.
"""
