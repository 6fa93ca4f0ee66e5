"""The operations on one namespace, and the state that its runs share."""

from contextlib import suppress
from typing import Final
from urllib.parse import quote

import anyio

from cronstable.api import Host, Seconds
from cronstable_k8s.jobs.client import Client, Forbidden, NotFound
from cronstable_k8s.jobs.mirror import Mirror
from cronstable_k8s.jobs.objects import RUN, STOPPED, Event, Job, Pod
from cronstable_k8s.jobs.spec import quote_safely
from cronstable_k8s.jobs.verdicts import Verdict, add_cause

WARNING_INTERVAL: Final[Seconds] = 600.0
EVENTS_LIFETIME: Final[Seconds] = 2.0
"""How long one list of events serves all runs. The apiserver reads all events for each list."""


class Namespace:
    """One namespace. Its owner runs the mirrors ``jobs`` and ``pods``. Failures raise ``RunnerUnavailable``."""

    def __init__(self, name: str, client: Client, host: Host) -> None:
        self.name, self.client, self._host = name, client, host
        path = f"v1/namespaces/{quote(name, safe='')}"
        self.jobs = Mirror(client, f"/apis/batch/{path}/jobs", Job, host.clock, self.warn)
        self.pods = Mirror(client, f"/api/{path}/pods", Pod, host.clock, self.warn)
        self._events_path = f"/api/{path}/events"
        self._events: dict[str, str] = {}
        self._events_expiry = float("-inf")
        self._reading_events = anyio.Lock()
        self._quiet_until: dict[str, float] = {}

    def warn(self, message: str) -> None:
        """Log a problem that may affect many runs. Messages that are equal up to their first colon are rate-limited."""
        topic, now = message.partition(":")[0], self._host.clock.now().boot
        if now >= self._quiet_until.get(topic, now):
            self._quiet_until[topic] = now + WARNING_INTERVAL
            self._host.log.warning("kubernetesJob: namespace %s: %s", self.name, message)

    async def read_job(self, name: str) -> Job | None:
        """Read a Job from the apiserver. Return None if it is missing or was not created by cronstable."""
        job = await self.client.get(f"{self.jobs.path}/{name}", Job)
        return job if job is not None and job.metadata.labels.run == name else None

    async def read_pods(self, job: str) -> list[Pod]:
        """Read a Job's pods from the apiserver. Without the right to do so, there are none."""
        try:
            return (await self.client.list_all(self.pods.path, Pod, labelSelector=f"{RUN}={job}"))[0]
        except Forbidden:
            return []

    async def stop_job(self, name: str, reason: str) -> None:
        """Fail a Job for good by giving it a deadline that has passed.

        The Job stays, so that no leader can create it again and every follower reads the same reason. A role without
        ``patch`` may allow deleting it instead.
        """
        path = f"{self.jobs.path}/{name}"
        patch = {"metadata": {"annotations": {STOPPED: reason}}, "spec": {"activeDeadlineSeconds": 0, "suspend": False}}
        with suppress(NotFound):
            try:
                await self.client.call("PATCH", path, patch)
            except Forbidden as refusal:
                try:
                    await self.client.call("DELETE", path, {"propagationPolicy": "Background"})
                except Forbidden:
                    raise refusal from None

    async def stop_pods(self, job: str, grace: Seconds) -> None:
        """Delete a Job's active pods. Without the right to do so, they are left to the Job controller."""
        # A grace period of 0 would remove the pod without waiting for its processes.
        options = {"gracePeriodSeconds": max(1, round(grace))}
        for pod in await self.read_pods(job):
            if not pod.finished:
                with suppress(Forbidden, NotFound):
                    await self.client.call("DELETE", f"{self.pods.path}/{pod.metadata.name}", options)

    async def explain(self, job: str, verdict: Verdict) -> str:
        """Return a verdict's text with the message from Kubernetes, without the Job's secrets."""
        message = await self.find_warning(verdict.see_events) if verdict.see_events else verdict.quote
        text = add_cause(verdict.text or "", message)
        if message and (whole := await self.client.get(f"{self.jobs.path}/{job}", dict)):
            return f"{text}: {quote_safely(message, whole)}"
        return text

    async def count_stopped_pods(self, job: str) -> int:
        """Return how many of a Job's pods the kubelet has stopped at work. These events outlast the pods."""
        try:
            events, _ = await self.client.list_all(self._events_path, Event, fieldSelector="reason=Killing")
        except Forbidden as error:
            self.warn(f"cannot list events: {error}")
            return 0
        stopped = (event.involved_object for event in events if event.message.startswith("Stopping container"))
        # A sidecar is stopped after a success too.
        pods = {one.name for one in stopped if one.field_path.startswith("spec.containers")}
        return sum(name.startswith(f"{job}-") for name in pods)

    async def find_warning(self, name: str) -> str:
        """Return the message of an object's last warning, or an empty text. It may hold secrets."""
        async with self._reading_events:
            if self._host.clock.now().boot >= self._events_expiry:
                try:
                    events, _ = await self.client.list_all(
                        self._events_path, Event, fieldSelector="type=Warning,reason!=DeadlineExceeded"
                    )
                    self._events = {event.involved_object.name: event.message for event in events}
                except OSError as error:
                    self.warn(f"cannot list events: {error}")
                self._events_expiry = self._host.clock.now().boot + EVENTS_LIFETIME
        return self._events.get(name, "")
