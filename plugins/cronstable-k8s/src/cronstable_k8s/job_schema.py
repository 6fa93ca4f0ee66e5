"""The schema of ``kubernetesJob``. ``jobs/manifests.py`` checks the Kubernetes objects."""

from typing import Final

from cronstable.api import JsonSchema

VERBATIM: Final = frozenset({"command", "args"})
MIN_TTL: Final = 300
"""The seconds that a finished Job must stay, so that the next leader finds it and cannot create it again."""


def _key(kind: str | list[str] | None, description: str, example: object, **rules: object) -> JsonSchema:
    return ({"type": kind} if kind else {}) | {"description": description, "examples": [example], **rules}


def _free(**known: JsonSchema) -> JsonSchema:
    """Return the rules of a mapping whose other values keep their YAML types."""
    return {"properties": known, "additionalProperties": {"title": "Any value"}}


_TEXT: Final[JsonSchema] = {"type": "string"}
# File modes are read as text, because 0400 is octal in Kubernetes and decimal in YAML 1.2.
_MODE: Final[JsonSchema] = {"type": "string", "description": "A file mode, such as 0400."}
_FILES: Final[JsonSchema] = {"items": _free(mode=_MODE)}
_SOURCE: Final = _free(
    defaultMode=_MODE, items=_FILES, sources={"items": {"additionalProperties": _free(items=_FILES)}}
)
_POD: Final = _free(spec=_free(volumes={"items": {"additionalProperties": _SOURCE}}))
_MANIFEST: Final = _free(spec=_free(template=_POD, jobTemplate=_free(spec=_free(template=_POD))))
_EXAMPLE: Final = {"spec": {"containers": [{"name": "main", "image": "busybox"}]}}

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/kubernetesJob",
    **_key("object", "Create a Kubernetes Job instead of running a command.", {"image": "busybox"}),
    "additionalProperties": False,
    "properties": {
        "image": _key("string", "The container's image.", "busybox"),
        "command": _key(["string", "array"], "The entry point. A string runs in /bin/sh.", "date", items=_TEXT),
        "args": _key("array", "The arguments of the entry point.", ["--all"], items=_TEXT),
        "env": _key(
            ["object", "array"],
            "Variables, as a mapping or as a Kubernetes list.",
            {"MODE": "full"},
            items=_free(name=_TEXT, value=_TEXT),
            additionalProperties={"type": ["string", "object"], **_free(value=_TEXT)},
        ),
        "resources": _key("object", "The container's requests and limits.", {"limits": {"memory": "1Gi"}}, **_free()),
        "serviceAccountName": _key("string", "The pod's service account.", "backup"),
        "podTemplate": _key(None, "A pod's `metadata` and `spec`.", _EXAMPLE, **_POD),
        "manifest": _key(None, "A CronJob or Job.", {"kind": "Job", "spec": {"template": _EXAMPLE}}, **_MANIFEST),
        "fromFile": _key("string", "A file with a CronJob, Job or pod template. Read at each start.", "k8s/job.yaml"),
        "namespace": _key("string", "The Job's namespace. By default, the manifest's or the daemon's.", "batch"),
        "kubeconfig": _key("string", "A kubeconfig. By default, $KUBECONFIG or the pod's account.", "/etc/kubeconfig"),
        "deploymentId": _key("string", "Separates deployments of cronstable that share a namespace.", "staging"),
        "startTimeout": _key(
            ["number", "null"],
            "Seconds that a pod may be unable to start.",
            60,
            format="seconds",
            exclusiveMinimum=0,
            default=300,
        ),
        "ttlSecondsAfterFinished": _key(
            "integer",
            "Seconds that a finished Job stays. By default, 3600.",
            600,
            format="seconds",
            minimum=MIN_TTL,
            maximum=2**31 - 1,
        ),
    },
}
