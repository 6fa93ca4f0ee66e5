"""Builds all components of a daemon."""

from __future__ import annotations

from cronstable.config import Config
from cronstable.daemon.components import attempts, base, operators, peers, retries, runs
from cronstable.daemon.components.components import Components
from cronstable.daemon.dependencies import Dependencies


def build_components(config: Config, deps: Dependencies) -> Components:
    """Build each component from those before it. docs/design/overview.md lists the calls that go the other way."""
    parts = Components()
    base.build_base(parts, config, deps)
    base.build_storage(parts, deps)
    runs.build_admission(parts)
    runs.build_reporting(parts, deps)
    retries.build_saved(parts)
    retries.build_sequences(parts)
    retries.build_scan(parts)
    runs.build_launcher(parts, deps)
    runs.build_recovery(parts, deps)
    peers.build_status_exchange(parts)
    peers.build_replica(parts)
    attempts.build_claims_driver(parts)
    attempts.build_dispatcher(parts)
    attempts.build_missed(parts)
    attempts.build_schedule(parts)
    attempts.build_lookups(parts)
    peers.build_sharing(parts)
    operators.build_monitoring(parts, deps)
    operators.build_commands(parts)
    retries.build_timer(parts)
    return parts
