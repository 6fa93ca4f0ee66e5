"""The steps of the module ``cronstable_node``, in the order in which the role takes them."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path

from . import environments, unit
from .files import BACKUPS, Deployment, File
from .plan import make_plan
from .service import CONFIG, CURRENT, Failure, Service, call, count_live_nodes, repeat
from .upgrade import switch, upgrade

COMMIT = environments.VERSIONS / "site-commit"
COMMAND = Path("/usr/local/bin/cronstable")
DIFFERENT = 3
Result = dict[str, object]


class Steps:
    """Each public method takes the arguments of its task, and returns the task's result."""

    def __init__(
        self, wanted: Mapping[str, File], additions: unit.Additions, hide: Callable[[str], list[str]], *, is_check: bool
    ) -> None:
        self._wanted, self._additions, self._hide, self._is_check = wanted, additions, hide, is_check
        self._service = Service()

    def inspect(self, bundle: str, python: str, needs_ssh: bool) -> Result:
        """Say what the node lacks."""
        environment = environments.locate(bundle, python)
        is_installed = environments.is_installed(environment)
        is_present = {
            f"{Path(python).name}-venv": is_installed or call(python, "-c", "import ensurepip").returncode == 0,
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

    def validate(self, environment: str, bundle: str) -> Result:
        """Return the ``errors`` of the new files and unit, or else the fields of the ``Plan``."""
        try:
            plan = make_plan(Path(environment), bundle, self._wanted, self._additions)
        except Failure as error:
            return {"errors": self._hide(str(error))}
        finally:
            shutil.rmtree(environments.FOR_CHECK, ignore_errors=True)
        return {
            **plan._asdict(),
            "changed": self._is_check and plan.has_changes,
            "errors": [],
            "report": self._hide("\n".join(plan.report)),
            "risks": {word: " ".join(self._hide(text)) for word, text in plan.risks.items()},
            "commit": COMMIT.read_text().strip() if COMMIT.exists() else "",
        }

    def log_in(self, environment: str) -> Result:
        """Open the state store of the new files. That creates a new store, so it comes after the confirmation."""
        with unit.try_out(environments.find_unit(Path(environment)), self._additions) as planned:
            deployment = Deployment(CONFIG, self._wanted, planned.find_account())
            with deployment.stage() as staged:
                planned.log_in(Path(environment), staged)
        return {}

    def upgrade(self, environment: str, run_timeout: int, health_timeout: int) -> Result:
        service = environments.find_service(Path(environment))
        upgrade(service, Path(environment), self._additions, run_timeout, health_timeout)
        return {"changed": True}

    def deploy(self, environment: str, commit: str) -> Result:
        """Replace the files. A running daemon reloads, and a stopped one gets the new version and unit."""
        if not self._service.is_running():
            # systemd must not start a failing daemon again before it has the new files.
            if self._service.read_property("LoadState") == "loaded":
                self._service.control("stop")
            environments.adopt()
            switch(self._service, Path(environment), self._additions)
        elif not environments.is_current(Path(environment)) or self._additions != unit.Additions.read():
            raise Failure("the daemon has just been started with another version or unit; deploy again")
        deployment, reloaded_at = Deployment(CONFIG, self._wanted, self._service.find_account()), 0.0
        if deployment.has_changes:
            deployment.apply(BACKUPS)
        COMMIT.write_text(commit)
        if self._service.is_running() and (deployment.has_changes or self._has_other_jobs()):
            reloaded_at = time.time()
            self._service.control("reload")
        return {"changed": deployment.has_changes or bool(reloaded_at), "reloaded_at": reloaded_at}

    def start(self) -> Result:
        """Start a daemon that is not running, now and at each boot."""
        service = self._service
        is_running, has_command = service.is_running(), os.path.lexists(COMMAND)
        if not has_command:
            COMMAND.symlink_to(CURRENT / "bin/cronstable")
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
