"""Sends the requests of POST /rerun/step."""

from typing import Final, cast

from cronstable.model.job import Json
from cronstable_daemon.cli.remote.client import NodeClient, NodeError
from cronstable_daemon.cli.remote.polling import may_pass
from cronstable_daemon.http_api.actions import RerunProgressJson
from cronstable_daemon.http_api.requests import RerunStepJson
from cronstable_daemon.http_api.rerun_steps import read_cursor

PATH: Final = "/rerun/step"
MAX_FAILURES: Final = 20
"""How many polls in a row may fail, as they do during a failover."""


class StepClient:
    """Starts and follows reruns through ``node``, one request after the other."""

    def __init__(self, node: NodeClient) -> None:
        self._node = node
        self._failures = 0

    def send(self, step: RerunStepJson) -> RerunProgressJson:
        """Return the node's answer. After a poll that has failed for a passing reason, ``next`` has that poll again."""
        try:
            progress = self._node.post(RerunProgressJson, PATH, cast("dict[str, Json]", step))
        except NodeError as error:
            if read_cursor(step).started is None:
                raise
            self._failures += 1
            if not may_pass(error) or self._failures > MAX_FAILURES:
                raise NodeError(f"the started reruns go on, but cannot be followed: {error.message}") from None
            return {"ended": [], "left_out": [], "next": [step]}
        self._failures = 0
        return progress
