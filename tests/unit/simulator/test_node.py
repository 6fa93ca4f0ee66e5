"""A killed process does nothing more."""

from cronstable.testing.sim import Setup
from cronstable_daemon.simulator.engine import Sleep, Steps
from cronstable_daemon.simulator.node import DaemonProcess
from cronstable_daemon.simulator.simulation import Simulation


def test_killed_process_starts_no_new_fiber() -> None:
    world = Simulation(Setup(jobs=(), nodes=1)).world
    entered = []

    def steps(name: str) -> Steps[None]:
        entered.append(name)
        yield Sleep(0.0)

    alive, dead = (DaemonProcess(world.nodes[0], number, send=lambda *_: None) for number in (1, 2))
    dead.end()
    alive.start(steps("alive"))
    dead.start(steps("dead"))
    world.engine.run(1.0)
    assert entered == ["alive"]
