"""Moves a running node to another environment or unit, and back if that fails."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from . import environments, files
from .service import CONFIG, Failure, Service, count_live_nodes, repeat
from .unit import Additions

NO_DRAIN = ("backend cannot drain a node", "takes part in no election")
"""The refusals of ``drain`` after which a stop is safe."""


def switch(service: Service, environment: Path, additions: Additions) -> None:
    """Prepare the next start of a stopped daemon. systemd itself gives the state directory to a new user."""
    additions.install()
    environments.switch(environment)
    files.change_group(CONFIG, service.find_account().group)


def upgrade(service: Service, environment: Path, additions: Additions, run_timeout: int, health_timeout: int) -> None:
    before, previous_additions = service.fetch_summary(), Additions.read()

    def check() -> None:
        service.check_health()
        if count_live_nodes(service.fetch_summary()) < count_live_nodes(before):
            raise Failure("it sees fewer nodes than before")

    try:
        _wait_for_runs(service, before, run_timeout)
    except Failure as error:
        if before["node_name"] not in before.get("nodes", {}).get("drained", ()):
            service.run("undrain")
        raise Failure(f"this node was not restarted: {error}") from None
    service.control("stop")
    previous = None
    try:
        previous = environments.adopt()
        switch(service, environment, additions)
        service.control("start")
        repeat(check, health_timeout)
    except (Failure, OSError) as error:
        try:
            service.control("stop")
            if previous is not None:
                switch(service, previous if environments.can_start(previous) else environment, previous_additions)
            service.control("start")
            outcome = f"runs {repeat(service.fetch_summary, health_timeout)['version']} again"
        except (Failure, OSError):
            outcome = "is down; see `journalctl -u cronstable` there"
        raise Failure(f"the new version or unit failed, and this node {outcome}: {error}") from None
    if not environments.is_current(previous):
        environments.remove_older(previous)


def _wait_for_runs(service: Service, summary: dict[str, Any], timeout: int) -> None:
    """Drain the node if its set-up allows that, and wait until it has no active run."""
    too_long = f"it still has active runs after {timeout} s; cancel them, or raise cronstable_run_timeout"

    def check_idle() -> None:
        if service.fetch_summary("--node", summary["node_name"])["jobs"]["running"]:
            raise Failure(too_long)

    is_alone = summary.get("nodes", {}).get("total") == 1
    if is_alone or not _drain(service):
        repeat(check_idle, timeout)
    elif service.run("drain", "--wait", timeout=timeout).returncode:
        check_idle()
        raise Failure("the drain was interrupted; try again")


def _drain(service: Service) -> bool:
    done = service.run("drain")
    if any(refusal in done.stderr for refusal in NO_DRAIN):
        return False
    if done.returncode:
        raise Failure(f"{done.stderr.strip()}. Or run `systemctl stop cronstable` there, and deploy again.")
    return True
