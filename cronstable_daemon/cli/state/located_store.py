"""Finds the store of a configuration for the ``state`` commands, also if it has no ``state`` section."""

import os
from pathlib import Path

from cronstable.config.model import StateConfig
from cronstable.configured_store import ConfiguredStore
from cronstable_daemon.cli.loading import load_once, load_section
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.start.default_store import (
    FIRST_DEPLOYMENT,
    Owner,
    rank_deployments,
    read_owners,
    select_deployment,
)


class LocatedStore(ConfiguredStore):
    """Adds the default store. Other programs must not get it: ``once`` would run its command on each machine."""

    def _find_default(self, path: str) -> StateConfig | None:
        # Only `cluster` is read, so that the store is found while a job has an error.
        config = load_section(path, "cluster").config
        if config is None or (state := config.state) is None:
            return None
        own = Owner.of(load_once(path, offline=True).config, path, os.environ)
        if names := rank_deployments(read_owners(state), own):
            return select_deployment(state, names[0])
        # No daemon has used the store with these files, as before a restore. They may not be the service's at all.
        is_of_service = "STATE_DIRECTORY" in os.environ or Path(os.path.abspath(path)).is_relative_to(DEFAULT_CONFIG)
        has_directory = os.path.isdir(os.path.dirname(str(state.section["path"])))
        return select_deployment(state, FIRST_DEPLOYMENT) if is_of_service and has_directory else None
