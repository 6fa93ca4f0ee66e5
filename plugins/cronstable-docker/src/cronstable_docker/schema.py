"""The schema of the job key ``docker``. Keys that Compose has too are spelled as in Compose."""

from typing import Final

from cronstable.api import JsonSchema, build_tls_schema

VERBATIM: Final = frozenset({"command", "entrypoint"})


def _text(description: str, example: str) -> JsonSchema:
    return {"type": "string", "minLength": 1, "description": description, "examples": [example]}


def _texts(description: str, *example: str, or_text: bool = False) -> JsonSchema:
    kind = ["string", "array"] if or_text else "array"
    return {"type": kind, "items": {"type": "string"}, "description": description, "examples": [list(example)]}


NEW_CONTAINER_KEYS: Final[dict[str, JsonSchema]] = {
    "entrypoint": _texts("Replaces the image's entry point. An empty list removes it.", "restic", or_text=True),
    "volumes": _texts("Mounts, each as `SOURCE:TARGET[:OPTIONS]`.", "data:/data:ro"),
    "volumes_from": _texts("Services or containers whose volumes are mounted, each as `NAME[:ro]`.", "app:ro"),
    "networks": _texts("The networks to join. By default, the project's default network.", "backend"),
    "network_mode": _text("In place of `networks`: `none`, `host`, `service:NAME` or `container:NAME`.", "none"),
    "hostname": _text("The container's host name.", "backup"),
    "init": {"type": "boolean", "description": "Run an init process that forwards signals.", "examples": [True]},
    "mem_limit": _text("The most memory, such as `512m` or `2g`.", "512m"),
    "cpus": {"type": "number", "minimum": 0.01, "maximum": 4096, "description": "The most CPUs.", "examples": [0.5]},
    "pids_limit": {"type": "integer", "minimum": 1, "description": "The most processes.", "examples": [100]},
    "pull_policy": {
        **_text("When the image is pulled. By default, if it is `missing`.", "always"),
        "enum": ["missing", "if_not_present", "always", "never"],
    },
}
"""The keys that need ``image``."""

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.4/jobs.docker.json",
    "title": "jobs[].docker",
    "description": "Runs the job in a container of Docker or Podman.",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "service": _text("Run `command` in this Compose service. Without `command`, start its container.", "app"),
        "container": _text("Run `command` in the container of this name. Without `command`, start it.", "shop-app-1"),
        "image": _text("Run in a new container of this image.", "restic/restic:0.18.0"),
        "command": _texts("The program and its arguments. A string runs in /bin/sh.", "date", "-u", or_text=True),
        "user": _text("The user in the container, as `USER[:GROUP]`.", "www-data"),
        "working_dir": _text("The working directory in the container.", "/app"),
        "project": _text("The Compose project. It also separates deployments that share an engine.", "shop"),
        **NEW_CONTAINER_KEYS,
        "host": _text("The engine's address. By default, $DOCKER_HOST or Docker's socket.", "tcp://docker:2376"),
        "tls": build_tls_schema("Certificates for a TCP address. By default, those of Docker's TLS variables."),
    },
    "examples": [{"service": "app", "command": ["python", "manage.py", "clearsessions"]}],
}
