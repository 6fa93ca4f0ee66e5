"""The command line of the importer."""

import json
from collections import Counter
from typing import BinaryIO, Final

import click

from cronstable.api import InvalidSettings, format_config
from cronstable_k8s.importer.cronjobs import convert_cronjob
from cronstable_k8s.job_schema import VERBATIM
from cronstable_k8s.jobs.documents import RENDER_HINT, is_template, parse_objects
from cronstable_k8s.jobs.manifests import Object, describe_problem

MAX_BYTES: Final = 64 << 20
_DEFAULTS: Final = {"onMissed": "run-once", "captureStdout": True}
_HEAD: Final = """\
# Suspend the CronJobs before you load this file, or both will run.
# Schedules without a timezone use UTC.
# As in Kubernetes, a pod that cannot start waits without a limit. Remove startTimeout to fail it after 300 s.
"""


@click.command("cronjob")
@click.argument("file", type=click.File("rb"))
def cronjob_command(file: BinaryIO) -> int:
    """Print the CronJobs in FILE as jobs. Use - for the output of `kubectl get cronjob -o yaml`.

    \b
    cronstable import cronjob cronjobs.yaml > jobs.yaml

    Differences in behaviour are listed on standard error. A CronJob that is left out makes the exit code 1.
    """
    source = getattr(file, "name", "<stdin>")
    try:
        content = file.read(MAX_BYTES + 1)
        if len(content) > MAX_BYTES:
            raise ValueError(f"it has more than {MAX_BYTES} bytes")
        objects = parse_objects(content.decode(json.detect_encoding(content)))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise click.ClickException(f"{source}:{line}: not UTF-8; save the file as UTF-8") from None
    except (OSError, ValueError) as error:
        raise click.ClickException(f"{source} cannot be read: {error}") from None
    if not any(item.get("kind") == "CronJob" for item in objects):
        kinds = ", ".join(sorted({repr(item["kind"]) for item in objects if "kind" in item}))
        found = f", only {kinds}" if kinds else ""
        raise click.ClickException(f"{source} has no CronJob{found}; pass the output of `kubectl get cronjob -o yaml`")
    jobs: dict[str, Object] = {}
    for number, item in enumerate(objects, 1):
        name = _name_object(item) or f"object {number}"
        for note in _add_job(jobs, name, item):
            click.echo(f"{source}: {name if name.isprintable() else repr(name)}: {note}", err=True)
    counts = Counter(job["name"] for job in jobs.values())
    named = [job | {"name": name.replace("/", "_")} if counts[job["name"]] > 1 else job for name, job in jobs.items()]
    # YAML is UTF-8 in any locale.
    click.echo((_HEAD + format_config({"defaults": _DEFAULTS, "jobs": named}, verbatim=VERBATIM)).encode(), nl=False)
    return int(len(jobs) < sum(item.get("kind", "CronJob") == "CronJob" for item in objects))


def _name_object(item: Object) -> str:
    metadata = item.get("metadata")
    if not isinstance(metadata, dict):
        return ""
    parts = (metadata.get("namespace"), metadata.get("name") or metadata.get("generateName"))
    return "/".join(str(part) for part in parts if part)


def _add_job(jobs: dict[str, Object], name: str, item: Object) -> list[str]:
    """Convert an object if possible, and return the remarks on it."""
    if item.get("kind") != "CronJob":
        return [f"left out: its kind is {item.get('kind', 'missing')}"]
    if name in jobs:
        return ["left out: an earlier CronJob has the same name"]
    # Quoted placeholders are valid YAML, and a command may contain them on purpose.
    hints = [RENDER_HINT] if is_template(str(item)) else []
    notes: list[str] = []
    try:
        jobs[name] = convert_cronjob(item, notes.append)
    except InvalidSettings as error:
        return [f"left out: {describe_problem(error)}", *hints]
    return notes + hints
