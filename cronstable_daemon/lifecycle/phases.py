"""The phases of a daemon's life, and the calls that components ask for in each."""

from collections.abc import Callable, Coroutine, Sequence

from msgspec import Struct

type Step = Callable[[], Coroutine[object, object, object]]


class Phases(Struct, frozen=True, kw_only=True):
    """The methods of components that the daemon calls. Each list is in the order of the calls."""

    service_loops: Sequence[Step] = ()
    """Loops that run for the whole life of the daemon."""
    on_load: Sequence[Callable[[], None]] = ()
    """Calls that put a configuration's jobs into force, at the start and after each reload."""
    restore_steps: Sequence[Step] = ()
    """Waits for the stored state that the first scheduling decisions depend on."""
    scheduling_loops: Sequence[Step] = ()
    """Loops that may start runs. They are cancelled as soon as a shutdown begins."""
    on_leadership_change: Sequence[Callable[[], None]] = ()
    on_stop: Sequence[Callable[[], None]] = ()
    """Calls at the beginning of a shutdown."""
    stop_steps: Sequence[Step] = ()
    """Steps after the scheduler has stopped, while this node may still hold claims and the lease."""
    handover_steps: Sequence[Step] = ()
    """Steps that store what the next daemon on a local store needs. The runs finish after them."""
    leave_steps: Sequence[Step] = ()
    """The last steps before this node leaves the election. It claims nothing any more."""
    flush_steps: Sequence[Step] = ()
    """Steps after the last run has ended. Each has its own timeout."""
