"""The parts of Jobs, pods and events that the runner reads. Decoding drops the rest, which keeps the caches small."""

from datetime import datetime
from typing import Final

from msgspec import Struct

RUN: Final = "cronstable.io/run"
"""The label that holds the Job's name, on the Job and on its pods."""
JOB: Final = "cronstable.io/job"
DIGEST: Final = "cronstable.io/digest"
"""The annotation that identifies the settings from which the Job was built."""
STOPPED: Final = "cronstable.io/stopped"
"""The annotation that says why a daemon stopped the Job."""
TIMEOUT: Final = "cronstable.io/timeout"
"""The annotation that holds ``executionTimeout``, if the Job's deadline comes from it."""
MARKED: Final = "cronstable.io/marked-log"
"""The annotation of a pod that names the container whose log begins with a known line."""


def parse_time(text: str | None) -> float | None:
    """Parse a time of Kubernetes. Return None if there is none."""
    try:
        return datetime.fromisoformat(text or "").timestamp()
    except ValueError:
        return None


class _Part(Struct, frozen=True, rename="camel", gc=False):
    pass


class _Labels(_Part, frozen=True, rename={"run": RUN}):
    run: str = ""


class _Annotations(
    _Part, frozen=True, rename={"digest": DIGEST, "stopped": STOPPED, "timeout": TIMEOUT, "marked": MARKED}
):
    digest: str = ""
    stopped: str = ""
    timeout: str = ""
    marked: str = ""


class _Metadata(_Part, frozen=True):
    name: str = ""
    resource_version: str = ""
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None
    labels: _Labels = _Labels()
    annotations: _Annotations = _Annotations()


class Condition(_Part, frozen=True):
    """A condition of a Job or a pod."""

    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""


class _Status(_Part, frozen=True):
    conditions: tuple[Condition, ...] = ()

    def find(self, kind: str, status: str = "True") -> Condition | None:
        """Return the condition of this type and status, or None."""
        return next((one for one in self.conditions if (one.type, one.status) == (kind, status)), None)


class _JobStatus(_Status, frozen=True):
    active: int = 0
    terminating: int = 0
    succeeded: int = 0
    failed: int = 0


class Job(_Part, frozen=True):
    """A batch/v1 Job."""

    metadata: _Metadata
    status: _JobStatus = _JobStatus()

    @property
    def finished(self) -> bool:
        """True if the Job has succeeded or failed."""
        return bool(self.status.find("Complete") or self.status.find("Failed"))


class _Detail(_Part, frozen=True):
    reason: str = ""
    message: str = ""
    exit_code: int = 0
    started_at: str | None = None
    finished_at: str | None = None


class _State(_Part, frozen=True):
    waiting: _Detail | None = None
    running: _Detail | None = None
    terminated: _Detail | None = None


class Container(_Part, frozen=True):
    """The status of a container."""

    name: str
    image: str = ""
    started: bool | None = None
    restart_count: int = 0
    state: _State = _State()
    last_state: _State = _State()

    @property
    def has_started(self) -> bool:
        """True if the container runs or has run."""
        # The kubelet makes up an end for a container whose pod is deleted before its start.
        has_ended = self.state.terminated and self.state.terminated.reason != "ContainerStatusUnknown"
        return bool(self.state.running or has_ended or self.last_state.terminated)


class _PodStatus(_Status, frozen=True):
    phase: str = "Pending"
    reason: str = ""
    message: str = ""
    init_container_statuses: tuple[Container, ...] = ()
    container_statuses: tuple[Container, ...] = ()


class _InitContainer(_Part, frozen=True):
    name: str
    restart_policy: str = ""


class _PodSpec(_Part, frozen=True):
    init_containers: tuple[_InitContainer, ...] = ()


class Pod(_Part, frozen=True):
    """A pod."""

    metadata: _Metadata
    spec: _PodSpec = _PodSpec()
    status: _PodStatus = _PodStatus()

    @property
    def finished(self) -> bool:
        """True if the pod has succeeded or failed."""
        return self.status.phase in ("Succeeded", "Failed")

    @property
    def is_running(self) -> bool:
        """True if a container runs. The pod of a silent node keeps its last state, and only ``Ready`` changes."""
        is_silent = self.status.find("Ready", "False") and self.status.find("ContainersReady")
        if self.finished or is_silent:
            return False
        return any(one.state.running for one in self.containers)

    @property
    def containers(self) -> tuple[Container, ...]:
        """All containers, in the order in which they start."""
        return self.status.init_container_statuses + self.status.container_statuses

    @property
    def sidecars(self) -> tuple[Container, ...]:
        """The init containers that run beside the others. Kubernetes restarts them without a limit."""
        names = {one.name for one in self.spec.init_containers if one.restart_policy == "Always"}
        return tuple(one for one in self.status.init_container_statuses if one.name in names)


class _Reference(_Part, frozen=True):
    name: str = ""
    field_path: str = ""


class Event(_Part, frozen=True):
    """An event about an object."""

    involved_object: _Reference
    message: str = ""
