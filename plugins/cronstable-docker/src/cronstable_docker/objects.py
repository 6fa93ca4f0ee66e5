"""The parts of the Engine API's answers that the runner reads. The engines send null for many empty values."""

from __future__ import annotations

from typing import Final

from msgspec import Struct, field

JOB_LABEL: Final = "io.cronstable.job"
PROJECT_LABEL: Final = "io.cronstable.project"
CREATOR_LABEL: Final = "io.cronstable.creator"
"""A random token of the start that created a container. Only that start may start it."""


class Health(Struct, rename="pascal"):
    """The result of a container's health check."""

    status: str = ""


class State(Struct, rename="pascal"):
    """The state of a container."""

    status: str
    exit_code: int = 0
    error: str = ""
    finished_at: str = ""
    oom_killed: bool = field(default=False, name="OOMKilled")
    health: Health | None = None

    @property
    def is_new(self) -> bool:
        """Whether the container has never been started."""
        return self.status in ("created", "configured", "initialized")

    @property
    def has_ended(self) -> bool:
        """Whether the container has run and ended."""
        return self.status in ("exited", "stopped", "dead", "removing")


class Config(Struct, rename="pascal"):
    """The settings of a container."""

    env: list[str] | None = None
    labels: dict[str, str] | None = None
    stop_signal: str | None = None


class Container(Struct, rename="pascal"):
    """An inspected container."""

    id: str
    name: str
    created: str
    state: State
    config: Config
    exec_ids: list[str] | None = field(default=None, name="ExecIDs")

    def get_label(self, name: str) -> str | None:
        """Return the value of a label."""
        return (self.config.labels or {}).get(name)


class Item(Struct, rename="pascal"):
    """A container, exec, image, volume or network, as it is listed or created."""

    id: str = ""
    name: str = ""
    state: str = ""
    labels: dict[str, str] | None = None

    def get_label(self, name: str) -> str | None:
        """Return the value of a label."""
        return (self.labels or {}).get(name)


class Volumes(Struct, rename="pascal"):
    """A list of volumes."""

    volumes: list[Item] | None = None


class Process(Struct):
    """The command of an exec."""

    arguments: list[str] | None = None


class Exec(Struct, rename="pascal"):
    """An inspected exec. Before its start, Docker has no exit code for it, and Podman has 0."""

    running: bool
    exit_code: int | None = None
    can_remove: bool = False
    process_config: Process | None = None


class Actor(Struct, rename="pascal"):
    """The object of an event."""

    attributes: dict[str, str] = {}


class Event(Struct, rename="pascal"):
    """An entry of the engine's event log."""

    action: str
    actor: Actor


class Message(Struct):
    """An error, or a line of a pull's progress."""

    message: str = ""
    error: str = ""
