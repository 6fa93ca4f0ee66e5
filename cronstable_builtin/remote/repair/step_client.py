"""Sends the requests of POST /rerun/step, or their equivalent to a node before 2.8."""

from contextlib import suppress
from typing import Final, cast

from cronstable.model.job import Json
from cronstable_builtin.answers.actions import RerunBatchJson, RerunProgressJson, RerunsJson
from cronstable_builtin.answers.refusals import Code
from cronstable_builtin.answers.requests import RerunOccurrenceJson, RerunStepJson
from cronstable_builtin.answers.rerun_steps import judge_progress, judge_start, list_refused, read_cursor
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_rows
from cronstable_builtin.remote.polling import may_pass

PATH: Final = "/rerun/step"
MAX_FAILURES: Final = 20
"""How many polls in a row may fail, as they do during a failover."""


class StepClient:
    """Starts and follows reruns through ``node``, one request after the other."""

    def __init__(self, node: NodeClient) -> None:
        self._node = node
        self._has_route = True
        self._failures = 0

    def send(self, step: RerunStepJson) -> RerunProgressJson:
        """Return the node's answer. After a poll that has failed for a passing reason, ``next`` has that poll again."""
        try:
            progress = self._post(step)
        except NodeError as error:
            if read_cursor(step).started is None:
                raise
            self._failures += 1
            if not may_pass(error) or self._failures > MAX_FAILURES:
                raise NodeError(f"the started reruns go on, but cannot be followed: {error.message}") from None
            return {"ended": [], "left_out": [], "next": [step]}
        self._failures = 0
        return progress

    def _post(self, step: RerunStepJson) -> RerunProgressJson:
        if self._has_route:
            try:
                return self._node.post(RerunProgressJson, PATH, cast("dict[str, Json]", step))
            except ErrorResponse as error:
                if error.refusal.code != Code.NO_ROUTE:
                    raise
                self._has_route = False
        return self._post_to_old_node(step)

    def _post_to_old_node(self, step: RerunStepJson) -> RerunProgressJson:
        if (started := read_cursor(step).started) is not None:
            return judge_progress(step, started, self._dry_run(step["occurrences"][0]))
        batch = self._node.post(RerunBatchJson, "/rerun", {"occurrences": cast("Json", step["occurrences"])})
        dry_runs = []
        for occurrence in list_refused(step, batch):
            with suppress(ErrorResponse):  # The batch already has a refusal to show.
                dry_runs.append(self._dry_run(occurrence))
        return judge_start(step, batch, dry_runs)

    def _dry_run(self, occurrence: RerunOccurrenceJson) -> RerunsJson:
        body: dict[str, Json] = {"scheduledAt": occurrence.get("scheduledAt"), "dryRun": True}
        if node := occurrence.get("node"):
            body["node"] = node
        answer = self._node.post(RerunsJson, build_job_path(occurrence["job"], "/rerun"), body)
        if not to_rows(answer.get("occurrences")):
            raise NodeError("the node's answer lists no occurrence")
        return answer
