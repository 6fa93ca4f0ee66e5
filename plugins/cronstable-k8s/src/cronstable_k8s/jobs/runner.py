"""Runs a job as a Kubernetes Job. A handle is ``namespace/name``."""

import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from cronstable.api import (
    Host,
    HttpResponse,
    InvalidSettings,
    Occurrence,
    RunEnd,
    RunnerUnavailable,
    Seconds,
    StartRefused,
    StartRequest,
    WriteOutput,
)
from cronstable_k8s.answers import extract_message
from cronstable_k8s.jobs.client import TIMEOUT, NotSent, decode, find_delay
from cronstable_k8s.jobs.clusters import Clusters
from cronstable_k8s.jobs.follower import Follower
from cronstable_k8s.jobs.manifests import Object, describe_problem
from cronstable_k8s.jobs.namespace import Namespace
from cronstable_k8s.jobs.objects import DIGEST, Job
from cronstable_k8s.jobs.settings import JobSettings, check_params, parse
from cronstable_k8s.jobs.spec import build_job, name_job, quote_safely
from cronstable_k8s.jobs.verdicts import CANCELLED, add_cause
from cronstable_k8s.transport import UNAUTHORIZED

ROLES_DELAY: Final[Seconds] = 0.5
"""The wait before a 403 is believed. An apiserver that has just started refuses everything until it has its roles."""
OUTAGE_DELAY: Final[Seconds] = 2.0
OUTAGE_TRIES: Final = 3
"""How often a creation is tried while the apiserver, a login service or an admission webhook cannot be reached."""
PATIENCE: Final[Seconds] = 25.0
"""How long a refused creation is repeated at most. After 30 s, the host would call the start unconfirmed."""

_ADMISSION: Final = re.compile(r'failed calling webhook "|admission webhook ".*" denied|request is too large')
"""Matches the messages of status 500 that come before the Job is stored."""


class JobRunner:
    """The ``Runner`` of ``kubernetesJob``."""

    def __init__(self, settings: JobSettings, host: Host, clusters: Clusters) -> None:
        self._settings, self._host, self._clusters = settings, host, clusters
        self._deployment = clusters.deployment if settings.deployment is None else settings.deployment
        self._known: dict[str, Job] = {}
        self._is_cancelled = False

    async def start(self, request: StartRequest) -> str:
        """Create the attempt's Job, or accept the one that an earlier call or another leader created."""
        deadline = self._host.clock.now().boot + PATIENCE
        try:
            namespace = await self._open(self._settings.namespace)
        except RunnerUnavailable as error:
            raise StartRefused(str(error)) from None
        template, name = await self._read_template(), name_job(request.occurrence, self._deployment)
        if problems := list(check_params(template, request.params)):
            # The manifest's file has changed since the configuration was checked.
            raise StartRefused(describe_problem(InvalidSettings(problems)))
        build = partial(build_job, template, name, request, is_script=self._settings.is_script)
        answer = await self._create(namespace, build, deadline)
        job = decode(answer.content, Job) if answer.status == 201 else await _find_existing(namespace, build(), answer)
        return self._remember(namespace, job)

    async def _create(self, namespace: Namespace, build: Callable[[], Object], deadline: float) -> HttpResponse:
        """Send the creation, and repeat it after a temporary refusal. The host repeats only unconfirmed starts."""
        clock, tries = self._host.clock, 0
        # Without strict validation, the apiserver silently drops a misspelt key.
        path = f"{namespace.jobs.path}?fieldValidation=Strict&fieldManager=cronstable"
        while True:
            tries += 1
            try:
                async with namespace.client.creations:
                    answer = await namespace.client.send("POST", path, build())
            except NotSent as error:
                if tries >= OUTAGE_TRIES or clock.now().boot + OUTAGE_DELAY > deadline:
                    raise StartRefused(str(error)) from None
                await clock.sleep(OUTAGE_DELAY)
                continue
            delay = _choose_delay(answer, tries)
            if delay is None or clock.now().boot + delay > deadline:
                return answer
            await clock.sleep(delay)

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Copy the pods' logs to stdout, and return the Job's end."""
        space, _, name = handle.partition("/")
        namespace = await self._open(space)
        job = self._known.pop(handle, None) or (await namespace.read_job(name) if name else None)
        end = await Follower(namespace, name, self._settings.start_timeout, write, self._host).follow(job)
        # Kubernetes has only whole seconds. They are needed only to show that a timeout came after the end.
        return end if self._is_cancelled else replace(end, duration=None)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """End the pods and fail the Job."""
        self._is_cancelled = True
        space, _, name = handle.partition("/")
        namespace = await self._open(space)
        job = await namespace.read_job(name)
        # The pods come first, because the controller would delete them with their own grace period.
        await namespace.stop_pods(name, grace)
        if job is not None and not job.finished and not job.metadata.annotations.stopped:
            await namespace.stop_job(name, CANCELLED)

    async def is_run_alive(self, handle: str) -> bool:
        """Return True if one of the Job's pods is known to run."""
        space, _, name = handle.partition("/")
        namespace = await self._open(space)
        return any(pod.is_running for pod in await namespace.read_pods(name))

    async def find(self, occurrence: Occurrence) -> str | None:
        """Look the attempt's Job up by its name."""
        namespace = await self._open(self._settings.namespace)
        job = await namespace.read_job(name_job(occurrence, self._deployment))
        return None if job is None else self._remember(namespace, job)

    async def _open(self, namespace: str | None) -> Namespace:
        return await self._clusters.open_namespace(self._settings.kubeconfig, namespace)

    def _remember(self, namespace: Namespace, job: Job) -> str:
        """Return a Job's handle, and save ``follow`` a request."""
        handle = f"{namespace.name}/{job.metadata.name}"
        self._known[handle] = job
        return handle

    async def _read_template(self) -> str:
        if (section := self._settings.file_section) is None:
            return self._settings.template
        lane = f"cronstable-k8s-manifest-{section['fromFile']}"  # A file that hangs must take no other's thread.
        try:
            read = partial(parse, section)
            return (await self._host.threads.run(read, timeout=TIMEOUT, lane=lane)).template
        except InvalidSettings as error:
            raise StartRefused(describe_problem(error)) from None
        except TimeoutError:
            raise StartRefused(f"{section['fromFile']} could not be read within {TIMEOUT:g} s") from None


def _choose_delay(answer: HttpResponse, tries: int) -> Seconds | None:
    """Return the wait before a creation is sent again, or None if this answer is final."""
    if (delay := find_delay(answer)) is not None:
        return max(delay, ROLES_DELAY)
    if answer.status == 403 and tries == 1:
        return ROLES_DELAY
    is_outage = answer.status == UNAUTHORIZED or answer.status >= 500
    return OUTAGE_DELAY if is_outage and _is_refusal(answer) and tries < OUTAGE_TRIES else None


def _is_refusal(answer: HttpResponse) -> bool:
    """Return True if an answer proves that the creation has not stored a Job."""
    if answer.status >= 500:
        return _ADMISSION.search(extract_message(answer)) is not None
    if answer.status == 409:
        return find_delay(answer) is not None
    return answer.status >= 300 and answer.status != 408


async def _find_existing(namespace: Namespace, body: Object, answer: HttpResponse) -> Job:
    """Return the Job that caused a creation to fail, or raise the reason for the failure."""
    name, message = body["metadata"]["name"], extract_message(answer)
    job = None
    # Quotas are checked before names, so a Job that fills its quota gives no conflict.
    if answer.status == 409 or "exceeded quota" in message:
        job = await namespace.client.get(f"{namespace.jobs.path}/{name}", Job)
    if job is None:
        quote = quote_safely(message, body)
        if _is_refusal(answer):
            raise StartRefused(f"{add_cause(f'Kubernetes refused the Job ({answer.status})', message)}: {quote}")
        raise RunnerUnavailable(f"the apiserver answered {answer.status}: {quote}")
    if job.metadata.labels.run != name:
        raise StartRefused(f"the Job {namespace.name}/{name} exists and was not created by cronstable")
    if job.metadata.annotations.digest != body["metadata"]["annotations"][DIGEST]:
        raise StartRefused(
            f"another daemon created the Job {namespace.name}/{name} with other settings; "
            "if it belongs to another deployment, set `deploymentId`"
        )
    return job
