"""Finds that nodes keep failing to reload their files, and that all have loaded them."""

import re
from collections.abc import Sequence
from typing import Final

from cronstable.config.loaded import LoadedConfig
from cronstable.model.config_faults import ReloadCause, shorten_errors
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
        # An edit can move an error to another line, or to another position in a list.
        self._own_causes.record(now, re.sub(r":\d+|\[\d+\]", "", health.faults or own_errors).splitlines())
        config = self._loaded.config
        # Errors at a start cost runs from now on. In a cluster, they may only be a step of a deployment.
        is_urgent = self._reloader.has_faults_of_start and config.cluster is None and not config.min_problem_duration
        if not (failing and (is_urgent or self._fault.is_lasting(now, config.min_problem_duration))):
            return Verdict(own, is_over=self._fault.is_over(now), cause=own_cause)
        first, *rest = failing
        also = f"; the reload also fails on {', '.join(rest)}" if rest else ""
        has_new_cause = self._own_causes.take_new(now, config.min_problem_duration)
        causes = {each.node: each.causes.get(self.topic, "") for each in others} | {self._loaded.node: own_cause}
        problem = Problem(first, errors[first] + also, causes[first])
        return Verdict(own, problem, has_new_cause=has_new_cause, cause=own_cause)
