"""Pulls the image of one attempt, creates its container and starts it at most once."""

from collections.abc import Mapping
from contextlib import suppress

import anyio

from cronstable.api import Host, RunnerUnavailable, StartRefused, StartRequest
from cronstable_docker.client import SLOW_TIMEOUT, Engine, Refusal, decode, repeat_in_outage
from cronstable_docker.compose import Project
from cronstable_docker.connection import NotSent
from cronstable_docker.images import ensure_image
from cronstable_docker.objects import CREATOR_LABEL, JOB_LABEL, PROJECT_LABEL, Container, Item
from cronstable_docker.settings import Settings
from cronstable_docker.spec import Spec, build_spec


class Launch:
    """The start of one container. It runs as a background task, because a pull can outlast the host's wait.

    Once ``done`` is set, ``refusal`` is the reason why nothing has started. If it is None, the engine knows the rest.
    """

    def __init__(
        self, name: str, settings: Settings, request: StartRequest, engine: Engine, project: Project, host: Host
    ) -> None:
        self._name, self._settings, self._request = name, settings, request
        self._engine, self._project, self._host = engine, project, host
        self._token = host.ids.token()
        self._pull: anyio.CancelScope | None = None
        self._is_cancelled = False
        self._has_image = False
        self._may_have_started = False
        self.done = anyio.Event()
        self.refusal: str | None = None

    def cancel(self) -> None:
        """Keep the container from starting, if it is not too late."""
        self._is_cancelled = True
        if self._pull is not None:
            self._pull.cancel()

    async def run(self, environ: Mapping[str, str]) -> None:
        """Start the container."""
        try:
            await repeat_in_outage(lambda: self._try(environ), self._host.clock)
        except (StartRefused, RunnerUnavailable) as error:
            with suppress(RunnerUnavailable):
                await self._remove_unstarted()
            self.refusal = None if self._may_have_started else str(error)
        finally:
            self.done.set()

    async def _try(self, environ: Mapping[str, str]) -> None:
        settings, engine = self._settings, self._engine
        if (found := await self._remove_unstarted()) is not None:
            self._check_owner(found)
            return
        if await engine.recall_exit_code(self._name) is not None or self._may_have_started:
            return
        labels = {JOB_LABEL: self._request.occurrence.job, PROJECT_LABEL: self._project.name or ""}
        if not self._has_image and not self._is_cancelled:
            assert settings.image is not None
            with anyio.CancelScope() as self._pull:
                await ensure_image(engine, settings.image, settings.pull_policy, environ, self._host)
                self._has_image = True
        self._check_cancelled()
        spec = await build_spec(settings, self._project, self._request.variables, labels | {CREATOR_LABEL: self._token})
        if (created := await self._create(spec)) is not None:
            self._check_cancelled()
            await self._start(created)

    async def _remove_unstarted(self) -> Container | None:
        """Remove the container of an earlier try if it has not started. Return any other container of this name.

        A start is never sent twice, because the engine would run a container again that has already ended. The removal
        proves that the first start has had no effect, and that it will have none.
        """
        found = await self._engine.inspect(self._name)
        if found is None or not found.state.is_new or found.get_label(CREATOR_LABEL) != self._token:
            return found
        await self._engine.remove(found.id)
        self._may_have_started = False
        return None

    async def _create(self, spec: Spec) -> str | None:
        """Return the ID of the new container, or None if another start has been faster."""
        engine = self._engine
        try:
            answer = await engine.call("POST", "/containers/create", spec.body, timeout=SLOW_TIMEOUT, name=self._name)
        except Refusal as refusal:
            found = await engine.inspect(self._name)
            if found is not None and found.get_label(CREATOR_LABEL) != self._token:
                self._check_owner(found)
                return None
            # Podman reports a conflict with status 500.
            if found is not None or refusal.status == 409 or "already in use" in str(refusal):
                raise RunnerUnavailable("the engine is still creating the container") from None
            raise
        created = decode(answer, Item).id
        for network in spec.more_networks:
            await engine.call("POST", f"/networks/{network}/connect", {"Container": created})
        return created

    async def _start(self, container: str) -> None:
        self._may_have_started = True
        try:
            await self._engine.call("POST", f"/containers/{container}/start", timeout=SLOW_TIMEOUT)
        except NotSent:
            self._may_have_started = False
            raise

    def _check_cancelled(self) -> None:
        if self._is_cancelled:
            raise StartRefused("the run was ended before its container started")

    def _check_owner(self, found: Container) -> None:
        """Refuse a container that does other work, because its result would pass for this run's."""
        if found.get_label(CREATOR_LABEL) == self._token:
            return
        # These variables differ between two starts of one attempt.
        own = ("CRONSTABLE_", "TRACEPARENT", "TRACESTATE")
        wanted = {f"{name}={value}" for name, value in self._request.variables.items() if not name.startswith(own)}
        if found.get_label(JOB_LABEL) is None or not wanted <= set(found.config.env or ()):
            raise StartRefused(f"the container {self._name} belongs to another deployment; give each its own `project`")
