"""Creates runners. A plugin's module is imported and its lifespan is entered on first use."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final, cast

import anyio
from anyio.abc import TaskGroup, TaskStatus

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.plugin.bugs import Bug, describe_bug
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.runner import Runner
from cronstable.plugin.descriptors import RunnerBackend
from cronstable.plugin.errors import InvalidSettings, PluginError
from cronstable.plugin.manager import Provided, load_factory

OPEN_TIMEOUT: Final[Seconds] = 60.0


def _describe(error: Exception) -> Bug:
    """Describe an error without its text, which may quote a secret. An outage is no bug, and has no place."""
    if isinstance(error, OSError):
        return Bug(type(error).__name__, place=None)
    return describe_bug(error, with_text=False)


class RunnerFactories:
    """The installed runners. Their lifespans last until ``tasks`` is cancelled."""

    def __init__(self, *, tasks: TaskGroup, backends: Mapping[str, Provided[RunnerBackend]], host: Host) -> None:
        self._tasks = tasks
        self._backends = backends
        self._host = host
        self._factories: dict[str, Callable[[object], object]] = {}
        self._opening = {name: anyio.Lock() for name in backends}

    def is_durable(self, job: Job) -> bool:
        """Return True if another daemon can follow the job's runs."""
        return job.runner is not None and self._backends[job.runner].descriptor.durable

    def is_node_local(self, job: Job) -> bool:
        """Return True if other nodes may not reach the engine in which this node starts the job's runs."""
        ask = None if job.runner is None else self._backends[job.runner].descriptor.node_local
        try:
            return ask is not None and ask(job.runner_settings)
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything, and it is always safe to keep a run
            _describe(error)  # Only --debug shows it.
            return True

    def is_idempotent(self, job: Job) -> bool:
        """Return True if a second start of one attempt of the job is harmless."""
        return job.runner is not None and self._backends[job.runner].descriptor.idempotent

    def is_interrupted_if_unknown(self, job: Job) -> bool:
        """Return True if a run of the job without a known result counts as interrupted, and not as failed."""
        return job.runner is not None and self._backends[job.runner].descriptor.interrupted_if_unknown

    def enforces_timeout(self, job: Job) -> bool:
        """Return True if the job's engine ends a run at its ``executionTimeout``."""
        return job.runner is not None and self._backends[job.runner].descriptor.enforces_timeout

    def takes_secret_variables(self, job: Job) -> bool:
        """Return True if the job's runner may get the variables that come ``fromFile``."""
        return job.runner is not None and self._backends[job.runner].descriptor.secret_variables

    async def create(self, name: str, settings: object) -> Runner:
        """Return a runner for one run, or raise ``PluginError``."""
        provided = self._backends[name]
        if isinstance(settings, InvalidSettings):
            raise PluginError(f"{name}: {settings}")
        try:
            if name not in self._factories:
                with anyio.fail_after(OPEN_TIMEOUT):
                    async with self._opening[name]:
                        if name not in self._factories:
                            await self._open(name)
            return cast(Runner, self._factories[name](settings))
        except PluginError:
            raise
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything, and the text may quote a secret
            bug = _describe(error)
            if bug.place is not None:
                self._host.log.error("a bug in the runner %s: %s", name, bug)
            raise PluginError(f"plugin {provided.plugin} cannot create its runner: {bug.summary}") from None

    async def _open(self, name: str) -> None:
        backend = self._backends[name].descriptor
        factory = await self._import(name, backend.factory)
        if backend.lifespan is None:
            self._factories[name] = lambda settings: factory(settings, self._host)
        else:
            lifespan = await self._import(name, backend.lifespan)
            await self._tasks.start(self._keep_open, name, factory, lifespan(self._host))

    async def _import(self, name: str, target: str) -> Callable[..., object]:
        return await self._host.threads.run(partial(load_factory, target, self._backends[name]), timeout=OPEN_TIMEOUT)

    async def _keep_open(
        self,
        name: str,
        factory: Callable[..., object],
        lifespan: AbstractAsyncContextManager[object],
        *,
        task_status: TaskStatus[None],
    ) -> None:
        """Stay inside a lifespan. If it fails, the next run enters a new one."""
        try:
            async with lifespan as shared:
                self._factories[name] = lambda settings: factory(settings, self._host, shared)
                task_status.started()
                await anyio.sleep_forever()
        except Exception as error:
            if name not in self._factories:
                raise
            self._host.log.error("the lifespan of the runner %s failed: %s", name, _describe(error))
        finally:
            self._factories.pop(name, None)
