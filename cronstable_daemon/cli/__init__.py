"""The command line. Start at ``main.py``, then ``registry.py``. ``remote`` has the commands that ask a running node.

Each command imports its dependencies only when it runs, to keep startup fast.
"""
