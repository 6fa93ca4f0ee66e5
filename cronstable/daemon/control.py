"""The layer through which operators act on the whole cluster."""

from __future__ import annotations

from cronstable.daemon.lower_layers import Admitting, Base, Dispatching, Launching, Storage
from cronstable.engine.commands.draining import Draining
from cronstable.engine.commands.pausing import Pausing
from cronstable.engine.commands.pool_permits import PoolPermits
from cronstable.engine.peers.differences import Differences
from cronstable.engine.peers.leader_calls import LeaderCalls
from cronstable.engine.peers.status_exchange import StatusExchange


class Control:
    """Pauses, drains, pool permits for manual starts, and the comparison of job sets."""

    def __init__(
        self,
        base: Base,
        storage: Storage,
        admitting: Admitting,
        launching: Launching,
        dispatching: Dispatching,
    ) -> None:
        current, host, cluster, claims, state = base.current, base.host, base.cluster, base.claims, base.state
        pauses, guard, driver, admissions = storage.pauses, launching.guard, dispatching.driver, admitting.admissions
        clock, ids, log = host.clock, host.ids, host.log
        self.differences = Differences(current=current, cluster=cluster, threads=host.threads, clock=clock, log=log)
        status_exchange = self.status_exchange = StatusExchange(
            current=current,
            cluster=cluster,
            claims=claims,
            state=state,
            exchange=host.find_exchange,
            pauses=pauses,
            differences=self.differences,
            clock=clock,
            ids=ids,
            log=log,
        )
        self.pausing = Pausing(
            current=current,
            cluster=cluster,
            claims=claims,
            state=state,
            pauses=pauses,
            status_exchange=status_exchange,
            clock=clock,
            ids=ids,
        )
        self.draining = Draining(
            current=current, cluster=cluster, driver=driver, guard=guard, status_exchange=status_exchange, ids=ids
        )
        calls = self.calls = LeaderCalls(
            tasks=base.tasks,
            current=current,
            cluster=cluster,
            claims=claims,
            gate=admitting.gate,
            status_exchange=status_exchange,
            clock=clock,
            ids=ids,
            log=log,
        )
        self.permits = PoolPermits(
            current=current, claims=claims, admissions=admissions, status_exchange=status_exchange, calls=calls
        )
