"""Finds that nodes keep failing to reload their files, and that all have loaded them."""

from collections.abc import Sequence
from typing import Final

from cronstable.config.loaded import LoadedConfig
from cronstable.model.config_faults import ReloadCause, drop_positions, shorten_errors
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus, shorten_error
from cronstable_daemon.features.monitors.rules.problems import Causes, DeploymentFault, Problem, Verdict
from cronstable_daemon.lifecycle.reload import Reloader


class FailingReloads:
    """Watches the error that ``status`` shows for the last reload. Each node shares its own as its symptom."""

    topic: Final = "failing-reloads"
    events: Final = ("reload_failure", "reload_recovery")

    def __init__(self, loaded: LoadedConfig, reloader: Reloader) -> None:
        self._loaded = loaded
        self._reloader = reloader
        self._fault = DeploymentFault()
        self._own_causes = Causes()

    def check(self, now: float, others: Sequence[NodeStatus], *, is_in_contact: bool) -> Verdict:
        health = self._reloader.health
        own_errors = health.error or ""
        own_cause = ReloadCause.PARTLY_USABLE if health.faults else ""
        own = shorten_error(own_errors)
        errors = {each.node: each.symptoms.get(self.topic, "") for each in others}
        errors[self._loaded.node] = shorten_errors(own_errors)
        failing = sorted(node for node, error in errors.items() if error)
        self._fault.record(now, failing, errors.keys() - failing, is_in_contact=is_in_contact)
        self._own_causes.record(now, drop_positions(health.faults or own_errors).splitlines())
        config = self._loaded.config
        if not (failing and (self._is_urgent() or self._fault.is_lasting(now, config.min_problem_duration))):
            return Verdict(own, is_over=self._fault.is_over(now), cause=own_cause)
        first, *rest = failing
        also = f"; the reload also fails on {', '.join(rest)}" if rest else ""
        has_new_cause = self._own_causes.take_new(now, config.min_problem_duration)
        causes = {each.node: each.causes.get(self.topic, "") for each in others} | {self._loaded.node: own_cause}
        problem = Problem(first, errors[first] + also, causes[first])
        return Verdict(own, problem, has_new_cause=has_new_cause, cause=own_cause)

    def _is_urgent(self) -> bool:
        """Return True if the errors of the start cost runs from now on, and the site has not asked for a wait."""
        config = self._loaded.config
        if not self._reloader.has_faults_of_start or config.min_problem_duration:
            return False
        # In a cluster, a missing user or secret may only be a step of a deployment.
        return config.cluster is None or config.lacks_jobs
