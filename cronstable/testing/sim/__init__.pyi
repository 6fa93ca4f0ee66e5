from cronstable_daemon.simulator.public import *  # noqa: F403  # the names are those of its __all__
