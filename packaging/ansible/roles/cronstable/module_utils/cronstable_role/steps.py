"""The steps of the module ``cronstable_node``, in the order in which the role takes them."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path

from . import environments
from .files import Deployment, File, hide_secrets
from .service import CONFIG, CURRENT, Failure, Service, call, count_live_nodes, repeat, require
from .upgrade import upgrade

BACKUPS = Path("/var/backups/cronstable")
COMMAND = Path("/usr/local/bin/cronstable")
NO_API = "has no web.listen"
DIFFERENT = 3
Result = dict[str, object]


class Steps:
    """Each public method takes the arguments of its task, and returns the task's result."""

    def __init__(self, service: Service, wanted: Mapping[str, File], *, is_check: bool) -> None:
        self._service, self._wanted, self._is_check = service, wanted, is_check

    def inspect(self, bundle: str, python: str, needs_ssh: bool) -> Result:
        """Say what the node lacks."""
        environment = environments.locate(bundle, python)
        is_installed = environments.is_installed(environment)
        is_present = {
            "python3-venv": is_installed or call(python, "-c", "import ensurepip").returncode == 0,
            "dbus": Path("/run/dbus/system_bus_socket").exists(),
            "openssh-client": not needs_ssh or shutil.which("ssh"),
        }
        missing = [name for name, found in is_present.items() if not found]
        if missing and not shutil.which("apt-get"):
            raise Failure(f"install what Debian calls {' and '.join(missing)}")
        return {
            "environment": str(environments.FOR_CHECK if self._is_check and not is_installed else environment),
            "is_installed": is_installed,
            "is_set_up": CURRENT.exists() and CONFIG.exists(),
            "has_user": call("id", "cronstable").returncode == 0,
            "missing_packages": missing,
        }

    def install(self, environment: str, bundle: str, python: str) -> Result:
        environments.install(Path(environment), bundle, python)
        return {"changed": True}

    def validate(self, environment: str) -> Result:
        """Return the ``errors`` of the new files, and a ``report`` of what they change."""
        try:
            return self._plan(Path(environment))
        except Failure as error:
            return {"errors": hide_secrets(str(error), self._wanted)}
        finally:
            shutil.rmtree(environments.FOR_CHECK, ignore_errors=True)

    def _plan(self, environment: Path) -> Result:
        service = self._service
        deployment = Deployment(CONFIG, self._wanted, service.find_group())
        is_running = service.is_running()
        needs_upgrade = is_running and not environments.is_current(environment)
        with deployment.stage() as staged:
            validated = service.run("--validate-config", environment=environment, staged=staged)
            require(validated)
            if NO_API in service.run("health", "--live", environment=environment, staged=staged).stderr:
                raise Failure("no file sets web.listen; add it, because the role checks each node through its API")
            job_set_id = require(service.run("--job-set-id", environment=environment, staged=staged)).strip()
            report = [validated.stderr, *_describe_files(deployment, environment)]
            if is_running and deployment.has_changes:
                if not self._is_check:  # Opening a new store creates it.
                    service.open_store(environment, staged)
                diff = service.run("diff", CONFIG, "--config", staged, environment=environment, staged=staged)
                report += [diff.stdout, diff.stderr.replace(validated.stderr, "")]
        if needs_upgrade:
            self._validate_files_in_use(environment)
            report.append("The daemon restarts, with a new version or other plugins.")
        elif not is_running:
            report.append("The daemon starts.")
        return {
            "changed": self._is_check and (deployment.has_changes or needs_upgrade or not is_running),
            "errors": [],
            "report": hide_secrets("\n".join(report), self._wanted),
            "job_set_id": job_set_id,
            "foreign": deployment.foreign,
            "needs_upgrade": needs_upgrade,
            "is_leader": needs_upgrade and bool(service.fetch_summary()["cluster"].get("is_leader")),
        }

    def _validate_files_in_use(self, environment: Path) -> None:
        if (done := self._service.run("--validate-config", environment=environment)).returncode:
            raise Failure(
                f"The new version first starts with the node's present files, and refuses them:\n{done.stderr}"
                "Deploy your edit with the old version and plugins first, or correct the files on the node."
            )

    def upgrade(self, environment: str, run_timeout: int, health_timeout: int) -> Result:
        upgrade(self._service, Path(environment), run_timeout, health_timeout)
        return {"changed": True}

    def deploy(self) -> Result:
        deployment, reloaded_at = Deployment(CONFIG, self._wanted, self._service.find_group()), 0.0
        if deployment.has_changes:
            deployment.apply(BACKUPS)
        if self._service.is_running() and (deployment.has_changes or self._has_other_jobs()):
            reloaded_at = time.time()
            self._service.control("reload")
        return {"changed": deployment.has_changes or bool(reloaded_at), "reloaded_at": reloaded_at}

    def start(self, environment: str) -> Result:
        """Start a daemon that is not running, now and at each boot."""
        service = self._service
        is_running, has_command = service.is_running(), os.path.lexists(COMMAND)
        if is_running and not environments.is_current(Path(environment)):
            raise Failure("the daemon has just been started with another version; deploy again")
        if not has_command:
            COMMAND.symlink_to(CURRENT / "bin/cronstable")
        if not is_running:
            environments.adopt()
            environments.switch(Path(environment))
        is_enabled = service.read_property("UnitFileState") == "enabled"
        if not is_enabled:
            service.control("enable")
        if not is_running:
            service.control("restart")
        return {"changed": not (is_running and is_enabled and has_command)}

    def check(self, reloaded_at: float, health_timeout: int) -> Result:
        """Wait until the node is healthy, and runs the jobs of its files. Those are the same on all nodes."""
        return repeat(lambda: self._check_once(reloaded_at), health_timeout)

    def _check_once(self, reloaded_at: float) -> Result:
        self._service.check_health()
        is_reloading = self._service.read_property("ActiveState") == "reloading"
        summary = self._service.fetch_summary()
        if is_reloading or datetime.fromisoformat(summary["reload"]["at"]).timestamp() < reloaded_at:
            raise Failure("the reload has not ended; see `journalctl -u cronstable`")
        if not summary["reload"]["ok"]:
            raise Failure(f"the daemon has not applied its files: {summary['reload']['error']}")
        for condition in summary.get("conditions", ()):
            if condition["reason"] in ("different-jobs", "cluster-store", "state-store"):
                raise Failure(condition["message"])
        if self._has_other_jobs():
            raise Failure("the daemon's jobs differ from its files; restart it if you have changed its variables")
        text = f"cronstable {summary['version']} is healthy. Jobs: {summary['jobs']['total']}."
        leader = summary["cluster"].get("leader")
        return {"summary": f"{text} Leader: {leader}." if leader else text, "live_nodes": count_live_nodes(summary)}

    def _has_other_jobs(self) -> bool:
        return self._service.run("diff", CONFIG).returncode == DIFFERENT


def _describe_files(deployment: Deployment, environment: Path) -> Iterator[str]:
    groups = {
        "Files to write": deployment.written,
        "Files to remove": deployment.removed,
        f"Files to save in {BACKUPS} first, because the role did not write them": deployment.saved,
        "Files that stay, although they are not from your folder": deployment.foreign,
    }
    yield from (f"{heading}: {', '.join(names)}" for heading, names in groups.items() if names)
    if environments.has_foreign_unit(environment):
        yield f"{environments.UNIT} stays, although it differs from the packaged unit."
