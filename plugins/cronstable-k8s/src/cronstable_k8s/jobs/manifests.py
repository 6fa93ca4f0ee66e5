"""Extracts a Job from a user's manifest. It checks the parts that the runner reads; the apiserver checks the rest."""

import re
from typing import Annotated, Any, Final, Literal, NoReturn

import msgspec
from msgspec import Meta, Struct

from cronstable.api import InvalidSettings, KeyPath, Problem

type Object = dict[str, Any]
type Name = Annotated[str, Meta(min_length=1)]
type Count = Annotated[int, Meta(ge=0, lt=2**31)]

_GENERATED: Final = re.compile(
    r"(batch\.kubernetes\.io/)?(controller-uid|job-name)|.*/last-applied-configuration|cronstable\.io/.*"
)
"""The labels and annotations that belong to the object that a manifest was exported from."""
_TYPE_WORDS: Final = {
    "str": "text",
    "int": "a whole number",
    "float": "a number",
    "bool": "true or false",
    "array": "a list",
    "object": "a mapping",
}


class Shape(Struct, rename="camel"):
    """The expected types of some keys of a mapping."""


class Variable(Shape, forbid_unknown_fields=True):
    """An entry of a container's ``env``."""

    name: Annotated[str, Meta(pattern="^[ -<>-~]+$")]
    value: str = ""
    value_from: Object = {}


class Resources(Shape, forbid_unknown_fields=True):
    """A container's ``resources``."""

    limits: Object = {}
    requests: Object = {}
    claims: list[Object] = []


class _Container(Shape):
    name: Name
    image: str = ""
    command: list[str] = []
    args: list[str] = []
    env: list[Variable] = []


class _Metadata(Shape):
    namespace: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class _PodSpec(Shape):
    containers: Annotated[list[_Container], Meta(min_length=1)]
    init_containers: list[_Container] = []
    termination_grace_period_seconds: Count = 0
    restart_policy: Literal["Never", "OnFailure", "Always"] = "Never"


class _JobSpec(Shape):
    template: Object
    backoff_limit: Count = 0
    active_deadline_seconds: Count = 0
    ttl_seconds_after_finished: Count = 0


class _CronJobSpec(Shape):
    job_template: Object


class _Resource(Shape):
    spec: Object
    metadata: _Metadata = msgspec.field(default_factory=_Metadata)


def refuse(path: KeyPath, message: str, hint: str | None = None) -> NoReturn:
    """Raise ``InvalidSettings`` with one problem."""
    raise InvalidSettings([Problem(path, message, hint=hint)])


def describe_problem(error: InvalidSettings) -> str:
    """Format the first problem, for a manifest outside the configuration."""
    problem = error.problems[0]
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in problem.path)[1:]
    return (f"{path}: " if path else "") + problem.message + (f"; {problem.hint}" if problem.hint else "")


def check_shape(value: object, shape: Any, path: KeyPath) -> None:
    """Raise ``InvalidSettings`` at the first key whose type is wrong."""
    try:
        msgspec.convert(value, shape)
    except msgspec.ValidationError as error:
        message, _, where = str(error).partition(" - at `$")
        steps = [key or int(index) for key, index in re.findall(r"\.(\w+)|\[(\d+)\]", where)]
        hint = "put the value in quotes" if re.match("Expected `str`, got `(int|float|bool)", message) else None
        message = re.sub(r"`(\w+)`", lambda found: _TYPE_WORDS.get(found[1], found[0]), message)
        message = re.sub("^Object missing required field (.*)", r"\1 is missing", message)
        message = message.replace("Object contains unknown field", "unknown key").replace("enum ", "")
        refuse((*path, *steps), message[0].lower() + message[1:], hint)


def drop_nulls(value: Any) -> Any:
    """Copy a value without the keys that are null, which Kubernetes treats as missing."""
    if isinstance(value, dict):
        return {key: drop_nulls(item) for key, item in value.items() if item is not None}
    return [drop_nulls(item) for item in value] if isinstance(value, list) else value


def list_containers(job: Object) -> list[Object]:
    """Return a Job's containers, followed by its init containers."""
    pod = job["spec"]["template"]["spec"]
    return [*pod["containers"], *pod.get("initContainers", ())]


def extract_job(manifest: Object, path: KeyPath = ()) -> Object:
    """Return ``metadata`` and ``spec`` of the Job that a manifest or a bare pod template describes."""
    manifest = drop_nulls(manifest)
    check_shape(manifest.get("metadata", {}), _Metadata, (*path, "metadata"))
    match manifest.get("kind", "Pod"):
        case "CronJob":
            spec = _read(manifest, _CronJobSpec, path)["spec"]
            job = _read_job(spec["jobTemplate"], (*path, "spec", "jobTemplate"))
        case "Job":
            job = _read_job(manifest, path)
        case "PodTemplate":
            job = {"spec": {"template": _read_pod(manifest.get("template", {}), (*path, "template"))}}
        case "Pod":
            job = {"spec": {"template": _read_pod(manifest, path)}}
        case _:
            refuse((*path, "kind"), "must be CronJob, Job, PodTemplate or Pod")
    if namespace := manifest.get("metadata", {}).get("namespace"):
        job.setdefault("metadata", {})["namespace"] = namespace
    return job


def _read(resource: Object, spec: type[Shape], path: KeyPath) -> Object:
    """Check an object, and return its labels, annotations and spec."""
    check_shape(resource, _Resource, path)
    check_shape(resource["spec"], spec, (*path, "spec"))
    for key in sorted(resource.keys() - {"apiVersion", "kind", "metadata", "spec", "status"}):
        refuse((*path, key), "unknown key", "does it belong below `spec` or `metadata`?")
    metadata = {}
    for key in ("labels", "annotations"):
        given = resource.get("metadata", {}).get(key, {})
        if kept := {name: value for name, value in given.items() if not _GENERATED.fullmatch(name)}:
            metadata[key] = kept
    return ({"metadata": metadata} if metadata else {}) | {"spec": resource["spec"]}


def _read_job(resource: Object, path: KeyPath) -> Object:
    job = _read(resource, _JobSpec, path)
    spec = job["spec"] = {key: value for key, value in job["spec"].items() if key not in ("selector", "manualSelector")}
    spec["template"] = _read_pod(spec["template"], (*path, "spec", "template"))
    return job


def _read_pod(resource: Object, path: KeyPath) -> Object:
    pod = _read(resource, _PodSpec, path)
    _parse_modes(pod["spec"].get("volumes"), (*path, "spec", "volumes"))
    return pod


def _parse_modes(value: Any, path: KeyPath) -> None:
    """Convert the file modes that the schema has kept as text."""
    if not isinstance(value, list | dict):
        return
    children = enumerate(value) if isinstance(value, list) else value.items()
    for key, item in children:
        if not isinstance(item, str):
            _parse_modes(item, (*path, key))
        elif key == "defaultMode" or (key == "mode" and path[-2] == "items"):
            if not re.fullmatch(r"0o?[0-7]{1,4}|0|[1-9][0-9]{0,2}", item):
                refuse((*path, key), "is not a file mode", "write for example 0400")
            value[key] = int(item, 8 if item[0] == "0" else 10)
