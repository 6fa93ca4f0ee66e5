"""The schema of the section ``logs``."""

from typing import Final

from cronstable.api import JsonSchema, build_secret_schema


def _text(description: str, example: str) -> JsonSchema:
    return {"type": "string", "minLength": 1, "description": description, "examples": [example]}


def _size(description: str, example: str) -> JsonSchema:
    return {"type": "string", "description": description, "examples": [example]}


S3_KEYS: Final[dict[str, JsonSchema]] = {
    "endpoint": _text("The address of an S3 server other than Amazon's.", "https://s3.example.com"),
    "region": _text("The bucket's region.", "eu-central-1"),
    "accessKeyId": build_secret_schema("The ID of the access key. By default, AWS's variables, files and roles apply."),
    "secretAccessKey": build_secret_schema("The secret of the access key."),
    "ca": _text("File with the CA of the S3 server. By default, the system's and public CAs.", "/certs/ca.pem"),
}
"""The keys that need an ``s3://`` URL."""

URL_KEYS: Final[dict[str, JsonSchema]] = {
    "options": {
        "type": "object",
        "additionalProperties": {"description": "The value of the argument."},
        "description": "Further arguments of the URL's fsspec file system.",
        "examples": [{"s3_additional_kwargs": {"ServerSideEncryption": "aws:kms"}}],
    },
    "secretOptions": {
        "type": "object",
        "additionalProperties": build_secret_schema("The value of the argument."),
        "description": "Like `options`, for arguments that are secrets.",
        "examples": [{"token": {"fromEnvVar": "SESSION_TOKEN"}}],
    },
    "spool": _text("The local folder in which logs wait for their upload.", "/var/spool/cronstable"),
    "maxSpoolSize": _size(
        "The most that waits in `spool`. By default, 1GiB or twice `maxRunSize`, whichever is more.", "5GiB"
    ),
}
"""The keys that need ``url``."""

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.4/logs.json",
    "title": "logs",
    "description": "Keeps the whole output of each run as a file, in a folder or a bucket.",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "path": _text("The folder of the logs. Several nodes may share it.", "/var/log/cronstable"),
        "url": _text("In place of `path`: a bucket, or another location that fsspec knows.", "s3://bucket/cron"),
        "keep": {
            "type": ["number", "null"],
            "format": "seconds",
            "minimum": 1,
            "description": "How long a log is kept after its last line. Null sets no limit. "
            "By default, 30 days, and each job's newest log stays.",
            "examples": ["90d"],
        },
        "maxSize": {
            **_size("The size of all logs together, above which old ones are removed. Null sets no limit.", "50GiB"),
            "type": ["string", "null"],
            "default": "10GiB",
        },
        "maxRunSize": _size(
            "The size of one run's file, above which its start and its end are kept. "
            "By default, 512MiB or half of `maxSize`, whichever is less.",
            "2GiB",
        ),
        **S3_KEYS,
        **URL_KEYS,
    },
    "examples": [{"path": "/var/log/cronstable"}],
}
