"""The unusual configurations with which the validator contract calls a plugin."""

from collections.abc import Iterator, Mapping
from typing import Final

import yaml

from cronstable.model.finding import KeyPath, format_key_path

_JOB: Final = "name: kit-job, schedule: '@daily'"
_OTHER_FILES: Final = {
    "a file without keys": {"kit.yaml": "{}"},
    "a file that has only defaults": {"kit.yaml": "defaults: {shell: /bin/sh}"},
    "a job without optional keys": {"kit.yaml": f"jobs: [{{{_JOB}, command: backup}}]"},
    "a job whose command is a list": {"kit.yaml": f"jobs: [{{{_JOB}, command: [backup, --all]}}]"},
    "a job whose command has an open quote": {"kit.yaml": f'jobs: [{{{_JOB}, command: "backup # it\'s late"}}]'},
    "a job with a runner and no command": {"kit.yaml": f"jobs: [{{{_JOB}, http: {{url: 'http://127.0.0.1/'}}}}]"},
    "a job whose schedule is a mapping": {"kit.yaml": "jobs: [{name: kit-job, command: a, schedule: {minute: 5}}]"},
    "an @reboot job": {"kit.yaml": "jobs: [{name: kit-job, command: backup, schedule: '@reboot'}]"},
    "a disabled job that is invalid": {"kit.yaml": "jobs: [{name: kit-job, enabled: false, command: {}}]"},
    "a crontab": {"kit.crontab": "0 2 * * * backup\n"},
}
_ODD_SCALARS: Final = (None, "", 0, -1, "ü [{%:/'", "${KIT_UNSET_VARIABLE}")


def list_variants(files: Mapping[str, str]) -> Iterator[tuple[str, Mapping[str, str]]]:
    """Yield the configurations that differ from ``files`` in one place, each after a description of the change."""
    for what, other in _OTHER_FILES.items():
        yield f"{what}, alone", other
        yield f"{what}, beside the harness's files", {**files, **other}
    for name, text in files.items():
        if name.endswith((".yaml", ".yml")):
            for what, document in _vary(yaml.safe_load(text), ()):
                yield f"{name} {what}", {**files, name: yaml.safe_dump(document, sort_keys=False)}


def _vary(value: object, path: KeyPath) -> Iterator[tuple[str, object]]:
    """Yield the changed copies of the value at ``path``."""
    replacements: tuple[object, ...] = _ODD_SCALARS
    if isinstance(value, dict):
        replacements = (None, {})
        for key, inside in value.items():
            rest = {other: each for other, each in value.items() if other != key}
            yield f"without {format_key_path((*path, key))}", rest
            for what, changed in _vary(inside, (*path, key)):
                yield what, {**value, key: changed}
    elif isinstance(value, list):
        replacements = (None, [])
        for i, inside in enumerate(value):
            for what, changed in _vary(inside, (*path, i)):
                yield what, [*value[:i], changed, *value[i + 1 :]]
    if path:
        for replacement in replacements:
            yield f"with {format_key_path(path)} set to {replacement!r}", replacement
