"""Does for an election without a lease, such as gossip, what the claim log does for the others.

Start at ``rollout.py``, which keeps an edit or a restart from costing a run. ``lost_work.py`` reports the work of a
lost node. ``former_owners.py`` keeps a job from overlapping its run on a peer.
"""
