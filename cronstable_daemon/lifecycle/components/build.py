"""Builds all components of the engine."""

from cronstable.config import Config, LoadResult
from cronstable_daemon.lifecycle.components import attempts, base, missed, retries, runs, services
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies


def build_components(first: LoadResult, config: Config, deps: Dependencies) -> Components:
    """Build each component after those that it needs. lifecycle/README.md lists the few exceptions."""
    parts = Components()
    base.build_base(parts, config, deps)
    base.build_history(parts, deps)
    base.build_storage(parts, deps)
    runs.build_admission(parts)
    runs.build_reporting(parts, deps)
    saved = retries.build_saved(parts)
    sequences = retries.build_sequences(parts, saved)
    retries.build_scan(parts, saved, sequences, deps.instance_lock)
    runs.build_ending(parts)
    runs.build_launcher(parts, deps)
    runs.build_recovery(parts, deps)
    attempts.build_claims_driver(parts)
    attempts.build_dispatcher(parts)
    missed.build_catch_up(parts)
    missed.build_downtime(parts)
    missed.build_log_gaps(parts)
    attempts.build_schedule(parts)
    attempts.build_lookups(parts)
    retries.build_timer(parts, saved, sequences)
    services.build_services(parts, first, deps)
    services.build_succession(parts, first, deps)
    return parts
