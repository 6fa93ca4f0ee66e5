"""Checks that every occurrence is accounted for and that every failure is told.

``plan`` draws jobs and faults from a seed. ``world`` runs whole daemons on virtual time, and ``faults`` does the harm.
``judge`` compares the ``evidence`` with the promises, and ``excuses`` lists all that it lets pass.

    python -m tests.fates --setup both --seeds 0-200 --faults kill,stop
    python -m tests.fates --setup both --seed 17 --verbose

The set-ups are:

- ``both``: a cluster with a claim log and a shared state store.
- ``log``: a cluster with a claim log alone.
- ``single``: one daemon with a local state store.
- ``both-renamed``, ``single-renamed``: most restarts bring a new host name, as a replaced container has.
- ``no-claims``: an election without claims, and a shared state store. It is judged by the promises of gossip.
  A lease elects the leader, so the gossip protocol and ``distribution: spread`` are not covered.
- ``local-stores``: a cluster with a claim log, and a local state store on each node.
"""
