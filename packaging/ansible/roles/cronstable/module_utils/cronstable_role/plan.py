"""Validates a deployment on one node, and says what it would change. The daemon and its files stay as they are."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from . import environments, unit
from .files import BACKUPS, Deployment, File
from .probe import Facts
from .service import CONFIG, CURRENT, Failure, Service, require


class Plan(NamedTuple):
    report: list[str]
    risks: dict[str, str]
    """Each change that can do harm, under the word that confirms it."""
    job_set_id: str
    foreign: list[str]
    has_changes: bool
    needs_login: bool
    needs_restart: bool
    is_leader: bool


def make_plan(environment: Path, bundle: str, wanted: Mapping[str, File], additions: unit.Additions) -> Plan:
    """Return the plan, or raise ``Failure`` for a mistake."""
    service = environments.find_service(environment)
    is_running = service.is_running()
    with unit.try_out(environments.find_unit(environment), additions) as planned:
        deployment = Deployment(CONFIG, wanted, planned.find_account())
        is_edit = deployment.has_changes or additions != unit.Additions.read()
        with deployment.stage() as staged:
            validated = planned.run("--validate-config", environment=environment, staged=staged)
            require(validated)
            after = planned.describe_files(environment, staged)
            if after["web_problems"]:
                raise Failure("\n".join(after["web_problems"]))
            report = [validated.stderr, *_describe_files(deployment, environment)]
            if is_running and is_edit:
                changes = _compare_jobs(planned, environment, staged, after["job_set_id"])
                report.append(changes.replace(validated.stderr, ""))
        risks = {**_compare_code(bundle), **describe_lost_imports(deployment)}
        if is_edit and CURRENT.exists() and any(CONFIG.iterdir()):
            is_encrypted = any(file.is_secret for name, file in wanted.items() if name.endswith((".yaml", ".yml")))
            risks.update(list_risks(_describe_present_files(service, environment), after, is_encrypted=is_encrypted))
        has_same_user = is_running and planned.find_account() == service.find_running_account()
        causes = [*_list_restart_causes(service, environment, bundle, additions, has_same_user)] if is_running else []
        if causes:
            _check_restart(service, planned, environment)
            report.append(f"The daemon restarts, because of {', and '.join(causes)}.")
    if not is_running:
        report.append(f"The daemon starts, with {environments.describe_bundle(bundle)}.")
    return Plan(
        report=report,
        risks=risks,
        job_set_id=after["job_set_id"],
        foreign=deployment.foreign,
        has_changes=is_edit or bool(causes) or not is_running,
        # A store on the local disk belongs to the old user until the restart.
        needs_login=is_edit and has_same_user,
        needs_restart=bool(causes),
        is_leader=bool(causes and service.fetch_summary()["cluster"].get("is_leader")),
    )


def list_risks(before: Facts | None, after: Facts, *, is_encrypted: bool) -> Iterator[tuple[str, str]]:
    """Yield the harm that new files can do, each with the word that confirms it."""
    if before is None:
        yield "unchecked", "The node's present files are invalid, so their stores and jobs cannot be compared."
        return
    moves = [
        f"`{name}`" if is_encrypted else f"`{name}` from {old} to {after['stores'].get(name, 'none')}"
        for name, old in before["stores"].items()
        if old not in ("memory", after["stores"].get(name))
    ]
    if moves:
        yield "store", f"The store changes: {'; '.join(moves)}. A store without the history can repeat or lose work."
    for name in sorted(set(before["run_all_jobs"]).difference(after["jobs"])):
        yield f"remove:{quote(name)}", f"The job {name} is removed or renamed, and it needs each occurrence (run-all)."


def describe_lost_imports(deployment: Deployment) -> dict[str, str]:
    """Return a risk for each imported file that the node loses. Cron has given up its jobs, so they would stop."""
    risks = {}
    for name in deployment.list_lost_imports():
        change = "removed" if name in deployment.removed else "replaced by another file"
        risks[f"imported:{quote(name)}"] = (
            f"The imported file {name} is {change}, and cron does not take its jobs back. "
            f"To keep them, copy {CONFIG / name} into your folder."
        )
    return risks


def _compare_code(bundle: str) -> dict[str, str]:
    if not CURRENT.exists() or environments.has_bundle(bundle):
        return {}
    old, new = environments.describe_current(), environments.describe_bundle(bundle)
    version = bundle.partition("-")[0]
    hint = " The checkout, the plugins or the packages differ." if old.startswith(f"{version} ") else ""
    return {f"code:{version}": f"The code changes from {old} to {new}.{hint}"}


def _describe_present_files(service: Service, environment: Path) -> Facts | None:
    # Only the old environment has a plugin that is being removed.
    for each in (environment, CURRENT):
        with contextlib.suppress(Failure):
            return service.describe_files(each)
    return None


def _compare_jobs(planned: Service, environment: Path, staged: Path, job_set_id: str) -> str:
    done = planned.run("diff", CONFIG, "--config", staged, environment=environment, staged=staged)
    if done.returncode == 1:
        # The old files may name a certificate or a token by its full path, so they must stay in their place.
        done = planned.run("diff", staged, environment=environment)
        # The ID can depend on the folder's path. `job_set_id` is the one that the files get in their final place.
        answer = planned.run("diff", staged, "--json", environment=environment).stdout
        if answer and json.loads(answer).get("running") == job_set_id:
            done.stdout = re.sub("(?m)^the job-set IDs differ.*", "no job would change", done.stdout)
    heading = "The changes of the jobs cannot be shown:\n" if done.returncode == 1 else ""
    return f"{heading}{done.stdout}\n{done.stderr}".replace(str(staged), str(CONFIG))


def _list_restart_causes(
    service: Service, environment: Path, bundle: str, additions: unit.Additions, has_same_user: bool
) -> Iterator[str]:
    if not environments.is_current(environment):
        yield "a new Python" if environments.has_bundle(bundle) else "other code"
    if additions != unit.Additions.read():
        yield "a change of the unit's override or variables"
    if edited := unit.list_edited(service):
        yield f"an edit of {', '.join(map(str, edited))}"
    if not has_same_user:
        yield "another user or group, which each job without `user` gets too"


def _check_restart(service: Service, planned: Service, environment: Path) -> None:
    """Refuse a restart of one node at a time, unless it works with the present files."""
    try:
        restarted = planned.describe_files(environment)
    except Failure as error:
        raise Failure(
            f"The new version or unit first starts with the node's present files, and refuses them:\n{error}\n"
            "Deploy your edit with the old version, plugins and unit first, or correct the files on the node."
        ) from None
    before = _describe_present_files(service, environment)
    if before and before["stores"].get("cluster") != restarted["stores"].get("cluster"):
        raise Failure(
            "The new variables name another store, so a restart of one node at a time would give two leaders.\n"
            "Run `systemctl stop cronstable` on all nodes, and deploy again."
        )


def _describe_files(deployment: Deployment, environment: Path) -> Iterator[str]:
    groups = {
        "Files to write": deployment.written,
        "Files to remove": deployment.removed,
        f"Files to save in {BACKUPS} first, because the role did not write them": deployment.saved,
        "Files that stay, although they are not from your folder": deployment.foreign,
    }
    yield from (f"{heading}: {', '.join(names)}" for heading, names in groups.items() if names)
    if environments.find_unit(environment) == unit.UNIT:
        yield f"{unit.UNIT} stays, although it differs from the packaged unit."
