"""Fixtures for a daemon that has only a clock. Creating a plugin or starting a run fails the test."""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cronstable.config import load
from cronstable.daemon.assembly import assemble
from cronstable.daemon.components import Dependencies
from cronstable.daemon.daemon import Daemon
from cronstable.daemon.host import Seams
from cronstable.plugin.manager import load_plugins
from cronstable.process.reaper import Reaper
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import InlineThreads, NoHttp, NoProcesses, SeededIds, SeededRng


def _never(*args: object) -> Any:
    raise AssertionError("nothing is configured that this would be asked for")


@pytest.fixture
def config(tmp_path: Path) -> Path:
    """Write a configuration with one yearly job."""
    path = tmp_path / "c.yaml"
    path.write_text('jobs:\n  - {name: a, command: "true", schedule: "0 0 1 1 *"}\n')
    return path


@pytest.fixture
def lone_daemon(config: Path) -> Callable[[VirtualClock], Daemon]:
    """Return a function that builds a daemon from the current contents of ``config``."""

    def make(clock: VirtualClock) -> Daemon:
        plugins = load_plugins({})
        first = load(str(config), plugins=plugins, environ={}, hostname="node-a")
        assert first.config is not None, first.findings
        parts = Dependencies(
            seams=Seams(
                clock=clock,
                rng=SeededRng(),
                ids=SeededIds(),
                fs=SystemFiles(),
                http=NoHttp(),
                threads=InlineThreads(clock),
                processes=NoProcesses(),
            ),
            plugins=plugins,
            make_election=_never,
            make_service=_never,
            make_notifier=_never,
            make_store=_never,
            make_execute=lambda host, hub, node: _never,
            load=lambda: first,
            hostname="node-a",
            log=logging.Logger("test"),
            configure_logging=lambda section: None,
            reaper=Reaper(frozenset, clock),
        )
        return assemble(first, first.config, parts)

    return make
