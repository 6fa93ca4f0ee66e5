"""The parts of the Engine API's answers that the runner reads. The engines send null for many empty values."""

from datetime import datetime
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
    started_at: str = ""
    finished_at: str = ""
    oom_killed: bool = field(default=False, name="OOMKilled")
    health: Health | None = None

    @property
    def is_new(self) -> bool:
        """Whether the container has never been started."""
        return self.status in ("created", "configured", "initialized")

    @property
    def is_running(self) -> bool:
        """Whether the container can run an exec."""
        return self.status == "running"

    @property
    def has_ended(self) -> bool:
        """Whether the container has run and ended."""
        return self.status in ("exited", "stopped", "dead", "removing", "restarting")

    @property
    def duration(self) -> float | None:
        """The seconds for which an ended container has run. Docker can date the start of a short run after its end."""
        started, finished = parse_time(self.started_at), parse_time(self.finished_at)
        return None if started is None or finished is None else max(0.0, finished - started)


class Config(Struct, rename="pascal"):
    """The settings of a container."""

    env: list[str] | None = None
    labels: dict[str, str] | None = None
    stop_signal: str | None = None
    tty: bool = False


class HostConfig(Struct, rename="pascal"):
    """The limits of a container."""

    memory: int = 0


class Container(Struct, rename="pascal"):
    """An inspected container."""

    id: str
    name: str
    created: str
    state: State
    config: Config
    host_config: HostConfig = field(default_factory=HostConfig)
    exec_ids: list[str] | None = field(default=None, name="ExecIDs")

    def get_label(self, name: str) -> str | None:
        """Return the value of a label."""
        return (self.config.labels or {}).get(name)


class Mount(Struct, rename="pascal"):
    """A mount of a listed container. Only a volume has a name."""

    name: str = ""


class NetworkSettings(Struct, rename="pascal"):
    """The networks of a listed container, by name."""

    networks: dict[str, object] | None = None


class Item(Struct, rename="pascal"):
    """A container, exec, image, volume or network, as it is listed or created."""

    id: str = ""
    name: str = ""
    state: str = ""
    image_id: str = field(default="", name="ImageID")
    labels: dict[str, str] | None = None
    mounts: list[Mount] | None = None
    network_settings: NetworkSettings | None = None

    def get_label(self, name: str) -> str | None:
        """Return the value of a label."""
        return (self.labels or {}).get(name)

    def list_volumes(self) -> list[str]:
        """Return the names of a container's volumes."""
        return [mount.name for mount in self.mounts or ()]

    def list_networks(self) -> list[str]:
        """Return the names of a container's networks."""
        return [*(self.network_settings.networks or ())] if self.network_settings else []


class Network(Struct, rename="pascal"):
    """An inspected network."""

    created: str = ""


class Image(Struct, rename="pascal"):
    """An inspected image."""

    config: Config | None = None


class Info(Struct, rename="pascal"):
    """The settings of an engine."""

    live_restore_enabled: bool = False


class Volumes(Struct, rename="pascal"):
    """A list of volumes."""

    volumes: list[Item] | None = None


class Process(Struct):
    """The command of an exec."""

    arguments: list[str] | None = None


class Exec(Struct, rename="pascal"):
    """An inspected exec. Before its start, Docker has no exit code for it, and Podman has 0.

    ``pid`` is its process ID on the engine's machine, or 0 if no process was started.
    """

    running: bool
    exit_code: int | None = None
    pid: int = 0
    can_remove: bool = False
    process_config: Process | None = None


class Top(Struct, rename="pascal"):
    """The table of a container's processes, as ``ps`` prints it on the engine's machine."""

    titles: list[str] | None = None
    processes: list[list[str]] | None = None

    def has_process(self, pid: int) -> bool:
        """Return True if a row has this process ID."""
        titles = self.titles or ()
        rows = self.processes or ()
        wanted_cell = ("PID", str(pid))
        return any(wanted_cell in zip(titles, row, strict=False) for row in rows)


class Actor(Struct, rename="pascal"):
    """The object of an event."""

    id: str = field(default="", name="ID")
    attributes: dict[str, str] = {}


class Event(Struct, rename="pascal"):
    """An entry of the engine's event log."""

    action: str
    actor: Actor
    nanoseconds: int = field(default=0, name="timeNano")

    def get(self, name: str) -> str:
        """Return an attribute, or an empty text."""
        return self.actor.attributes.get(name, "")

    @property
    def time(self) -> float:
        """The engine's time of the event."""
        return self.nanoseconds / 1e9

    @property
    def exit_code(self) -> int | None:
        """The exit code in the event of an end."""
        return int(text) if (text := self.get("exitCode")).isdecimal() else None


class Message(Struct):
    """An error, or a line of a pull's progress."""

    message: str = ""
    error: str = ""


def parse_time(text: str) -> float | None:
    """Parse a time of the engine. Return None for the year 1, which stands for "never"."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    return time.timestamp() if time.year > 1 else None
