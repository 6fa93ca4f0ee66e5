"""Parses a job's ``kubernetesJob`` section into the template of its Jobs."""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

from cronstable.api import InvalidSettings, JobOptions, Problem, Seconds, read_text_file
from cronstable_k8s.job_schema import MIN_TTL
from cronstable_k8s.jobs.documents import parse_objects
from cronstable_k8s.jobs.manifests import (
    Object,
    Resources,
    Variable,
    check_shape,
    describe_problem,
    drop_nulls,
    extract_job,
    list_containers,
    refuse,
)

DEFAULT_TTL: Final = 3600
_NAMESPACE: Final = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_QUANTITY: Final = re.compile(r"\+?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?")


class JobSettings(Struct, frozen=True):
    """A parsed section. ``template`` is a Job as JSON. ``str`` and ``repr`` give a public summary.

    ``file_section`` is the section itself if it names a file, which is read again at each start.
    """

    template: str
    image: str
    namespace: str | None
    kubeconfig: str | None
    deployment: str | None
    start_timeout: Seconds | None
    file_section: Mapping[str, Any] | None
    is_script: bool  # `command` is a string

    def __repr__(self) -> str:
        return f"Kubernetes Job {self.image}" + (f" in {self.namespace}" if self.namespace else "")


def parse(section: Mapping[str, Any]) -> JobSettings:
    """Parse a validated section, or raise ``InvalidSettings``. This blocks if the section names a file."""
    for key in ("image", "command", "serviceAccountName", "fromFile", "kubeconfig"):
        if key in section and not "".join(section[key]).strip():
            refuse((key,), "must not be empty")
    job = _read_source(section)
    _apply_shortcuts(job["spec"]["template"]["spec"], section)
    containers = list_containers(job)
    for container in containers:
        if not container.get("image"):
            refuse((), f"the container `{container['name']}` has no image")
    _apply_policies(job["spec"], section)
    namespace = section.get("namespace", job.setdefault("metadata", {}).pop("namespace", None))
    if namespace is not None and not _NAMESPACE.fullmatch(namespace):
        refuse(("namespace",), "is not a valid namespace", "use at most 63 lower-case letters, digits and '-'")
    return JobSettings(
        template=json.dumps(job, sort_keys=True),
        image=containers[0]["image"],
        namespace=namespace,
        kubeconfig=section.get("kubeconfig"),
        deployment=section.get("deploymentId"),
        start_timeout=section.get("startTimeout"),
        file_section=section if "fromFile" in section else None,
        is_script=isinstance(section.get("command"), str),
    )


def escape_references(text: str) -> str:
    """Protect text from the kubelet, which expands ``$(VAR)`` and turns ``$$`` into ``$``."""
    return re.sub(r"\$(?=[$(])", "$$", text)


def check_params(template: str, names: Collection[str]) -> Iterator[Problem]:
    """Yield a problem for each parameter that the kubelet would paste into a command, directly or through ``env``."""
    for container in list_containers(json.loads(template)) if names else ():
        values = (variable.get("value", "") for variable in container.get("env", ()))
        texts = (*container.get("command", ()), *container.get("args", ()), *values)
        used = {name for text in texts for name in re.findall(r"\$\$|\$\(([^)]*)\)", text)}
        for name in sorted(used.intersection(names)):
            message = (
                f"the container `{container['name']}` has $({name}), into which Kubernetes would paste a parameter"
            )
            yield Problem((), message, hint=f'read the variable in the program, or write "${name}" in a shell command')


def check(settings: JobSettings, options: JobOptions) -> Iterator[Problem]:
    """Yield the problems between the section and the job's other keys."""
    for problem in check_params(settings.template, options.params):
        yield Problem(("kubernetesJob",), problem.message, hint=problem.hint)


def _read_source(section: Mapping[str, Any]) -> Object:
    sources = [key for key in ("podTemplate", "manifest", "fromFile") if key in section]
    if not sources:
        if "image" not in section:
            refuse((), "`image` is missing", "set `image`, `podTemplate`, `manifest` or `fromFile`")
        return {"spec": {"template": {"spec": {"containers": [{"name": "main"}]}}}}
    key, *others = sources
    if others:
        refuse((others[0],), f"the section also has `{key}`", "keep only one of them")
    if key == "fromFile":
        return _read_file(section[key])
    if not isinstance(section[key], dict):
        refuse((key,), "must be a mapping", "name a file with `fromFile`")
    if section[key].get("kind", "Pod") not in (("CronJob", "Job") if key == "manifest" else ("Pod",)):
        hint = "`manifest` takes a CronJob or Job, and `podTemplate` a pod's `metadata` and `spec`"
        refuse((key, "kind"), "the object is of the wrong kind", hint)
    return extract_job(section[key], (key,))


def _read_file(path: str) -> Object:
    try:
        objects = parse_objects(read_text_file(path))
        usable = [one for one in objects if one.get("kind", "Pod") in ("CronJob", "Job", "PodTemplate", "Pod")]
        if len(usable) == 1:
            return extract_job(usable[0])
        problem = f"it must hold one CronJob, Job or pod template, and holds {len(usable)}"
    except InvalidSettings as error:
        problem = describe_problem(error)
    except OSError as error:
        problem = str(error.strerror)
    except ValueError as error:
        problem = str(error)
    raise InvalidSettings([Problem(("fromFile",), f"{path}: {problem}")])


def _apply_shortcuts(pod: Object, section: Mapping[str, Any]) -> None:
    container = pod["containers"][0]
    container |= {key: section[key] for key in ("image", "command", "args") if key in section}
    if isinstance(command := section.get("command"), str):
        if "args" in section:
            refuse(("args",), "a shell command takes no `args`", "put them into `command`, or write it as a list")
        container["command"] = ["/bin/sh", "-c", escape_references(command)]
        container.pop("args", None)
    if "env" in section:
        variables = [*container.get("env", ()), *_parse_env(section["env"])]
        container["env"] = list({variable["name"]: variable for variable in variables}.values())
    if "resources" in section:
        container["resources"] = _parse_resources(section["resources"])
    if "serviceAccountName" in section:
        pod["serviceAccountName"] = section["serviceAccountName"]
        pod.pop("serviceAccount", None)


def _parse_env(env: Object | list[Any]) -> list[Object]:
    variables = []
    for key, value in env.items() if isinstance(env, dict) else enumerate(env):
        if isinstance(key, str):
            value = {"name": key, **(value if isinstance(value, dict) else {"value": value})}
        variables.append(drop_nulls(value))
        check_shape(variables[-1], Variable, ("env", key))
    return variables


def _parse_resources(resources: Object) -> Object:
    check_shape(resources, Resources, ("resources",))
    for key in ("limits", "requests"):
        for name, quantity in resources.get(key, {}).items():
            if not _QUANTITY.fullmatch(str(quantity)):
                refuse(("resources", key, name), "is not a quantity", "write for example 2, 500m or 256Mi")
    return resources


def _apply_policies(spec: Object, section: Mapping[str, Any]) -> None:
    """Leave retries to the host unless the manifest asks for its own, and have Kubernetes delete the finished Job."""
    retries = "backoffLimitPerIndex" in spec or spec.setdefault("backoffLimit", 0) > 0
    pod = spec["template"]["spec"]
    if not retries or pod.get("restartPolicy") != "OnFailure":
        pod["restartPolicy"] = "Never"
    key = "ttlSecondsAfterFinished"
    spec[key] = max(MIN_TTL, section.get(key, spec.get(key, DEFAULT_TTL)))
