"""Loads the example settings of an election backend or a state store, and calls its factory as the daemon does."""

import inspect
import os
import socket
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Any, Final, get_protocol_members
from unittest.mock import patch

import anyio
import yaml
from msgspec import structs

from cronstable.config import format_findings
from cronstable.config.model import ClusterConfig, LoadResult, StateConfig
from cronstable.election.lease_backend import CLOSE_TIMEOUT, LeaseBackend
from cronstable.model.job import Json
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.election import Election, ElectionContext
from cronstable.plugin.contract.lease_store import HasClaimLog
from cronstable.plugin.contract.state_store import StateStore
from cronstable.plugin.descriptors import Capability, ElectionBackend, Section, StateStoreBackend
from cronstable.plugin.errors import InvalidSettings, PluginError
from cronstable.plugin.hints import FIRST_PARTY
from cronstable.plugin.manager import Plugins, Provided, load_factory
from cronstable.plugin.validate import is_first_party, validate_schemas
from cronstable.system.clock import SystemClock
from cronstable.system.files import SystemFiles
from cronstable.testing._loading import drop_other_checks, load_texts
from cronstable.testing.history import record_event
from cronstable.testing.host import FakeHost

WRONG_KEY: Final = "noSuchKey"


class NotBuilt(Exception):
    """An example cannot be tried on this machine. That is no fault of the plugin."""


class InstalledBackend:
    """An election backend or a state store of a plugin that has loaded."""

    def __init__(self, provided: Provided[Any], plugins: Plugins) -> None:
        self._descriptor: ElectionBackend | StateStoreBackend = provided.descriptor
        self._provided = provided
        self._is_election = isinstance(self._descriptor, ElectionBackend)
        self._section = "cluster" if self._is_election else "state"
        # The loader would turn an exception of `parse` into a text. `_build` calls it, and judges the exception.
        unparsed = {self._descriptor.name: Provided(replace(self._descriptor, parse=None), provided.plugin)}
        table = "election_backends" if self._is_election else "state_stores"
        self._plugins = structs.replace(
            drop_other_checks(plugins, None), **{table: {**getattr(plugins, table), **unparsed}}
        )

    async def check(self) -> None:
        """Fail if the daemon could not use the backend. Raise ``NotBuilt`` if no example can be tried here."""
        try:
            # The loader trusts each schema with an `$id` like ours, even if another author has copied it.
            if is_first_party(self._descriptor) and self._provided.plugin.distribution not in FIRST_PARTY:
                validate_schemas(self._descriptor)
            load_factory(self._descriptor.factory, self._provided)
        except PluginError as error:
            raise AssertionError(f"The daemon cannot use the backend {self._descriptor.name}: {error}") from error
        examples = self._list_examples()
        assert self._load({**examples[0], WRONG_KEY: "text"}).config is None, (
            f"The schema accepts the key {WRONG_KEY}, so it hides the typos of users. "
            "Give it `type: object` and `additionalProperties: false`."
        )
        excuses = []
        for example in examples:
            try:
                await self._build(example)
            except NotBuilt as excuse:
                excuses.append(excuse)
        if len(excuses) == len(examples):
            raise excuses[0]
        await self._build_from_required_keys(examples[0])

    def _list_examples(self) -> list[Section]:
        """Return the schema's examples. Without a schema, make one from the plugin's own keys in the section."""
        schema: Mapping[str, Any] | None = self._descriptor.schema
        if schema is not None:
            return list(schema["examples"])
        example = {}
        for fragment in self._plugins.fragments:
            schemas: Mapping[str, Any] = fragment.descriptor.schemas
            for path, schema in schemas.items():
                parent, _, key = path.rpartition(".")
                is_own = fragment.plugin == self._provided.plugin and parent == self._section
                if is_own and key != "backend" and schema.get("examples"):
                    example[key] = schema["examples"][0]
        return [example]

    def _load(self, example: Section) -> LoadResult:
        name = self._descriptor.name
        keys = example if self._descriptor.schema is None else {name: example}
        text = yaml.safe_dump({self._section: {"backend": name, **keys}})
        return load_texts(text, self._plugins, os.environ, offline=True)

    async def _build(self, example: Section) -> None:
        record_event(f"the backend {self._descriptor.name} gets the settings {example}")
        result = self._load(example)
        findings = format_findings(result.findings)
        if self._descriptor.schema is not None:
            assert result.config, f"The daemon refuses the schema's example {example}:\n{findings}"
        config = self._get_section(result)
        if config is None:
            raise NotBuilt(findings)
        try:
            await self._call_factory(config)
        except WrongResult:
            raise
        except Exception as error:
            if _is_about_a_missing_file(error, example):
                raise NotBuilt(describe_bug(error)) from error
            raise AssertionError(
                f"`parse` or the factory raised {describe_bug(error)} for the example {example}. "
                "Read only keys that the schema requires or gives a default. "
                "Connect on first use, because a node must start while its server is down."
            ) from error

    async def _build_from_required_keys(self, example: Section) -> None:
        schema: Mapping[str, Any] = self._descriptor.schema or {}
        shortest = {key: example[key] for key in schema.get("required", ())}
        config = self._get_section(self._load(shortest))
        if config is None:
            return
        try:
            await self._call_factory(config)
        except KeyError as error:
            raise AssertionError(
                f"The schema accepts the settings {shortest}, and then the plugin raises {describe_bug(error)}. "
                "List that key in `required`, or give it a `default`."
            ) from error
        except Exception:  # noqa: BLE001 - a plugin may need one of several optional keys
            return

    def _get_section(self, result: LoadResult) -> ClusterConfig | StateConfig | None:
        if result.config is None:
            return None
        return result.config.cluster if self._is_election else result.config.state

    async def _call_factory(self, config: ClusterConfig | StateConfig) -> None:
        factory = load_factory(self._descriptor.factory, self._provided)
        host = FakeHost(SystemClock(), fs=SystemFiles())
        parse: Any = self._descriptor.parse
        with _refuse_connections():
            settings = config.settings if parse is None else parse(config.settings)
            built = factory(_make_context(config, settings) if isinstance(config, ClusterConfig) else settings, host)
            try:
                if self._is_election:
                    _check_election(built, self._descriptor.capabilities)
                else:
                    _check_state_store(built)
            finally:
                await _close(built)


class WrongResult(AssertionError):
    """A factory has returned something that the daemon cannot use."""


def _make_context(config: ClusterConfig, settings: object) -> ElectionContext:
    return ElectionContext(
        backend=config.backend.name,
        node_name=config.node_name,
        settings=settings,
        cluster=config.section,
        job_set_id=lambda: "0" * 64,
        elect_leader=config.elect_leader,
    )


def _check_election(built: object, capabilities: frozenset[Capability]) -> None:
    if not isinstance(built, Election):
        raise WrongResult(
            f"The factory returned a {type(built).__name__}, and no Election. "
            "Wrap a store in a CasBackend or a LeaseBackend, and return that from a plain `def`."
        )
    built.view()
    if isinstance(built, LeaseBackend) and Capability.LEASE not in capabilities:
        raise WrongResult("The ElectionBackend lacks the capability LEASE, so the daemon would elect no leader.")
    has_claims = isinstance(built, HasClaimLog) and built.claims is not None
    if Capability.OCCURRENCE_CLAIMS in capabilities and not has_claims:
        raise WrongResult(
            "The ElectionBackend declares OCCURRENCE_CLAIMS, but its election has no claim log. "
            "Use a CasBackend, or pass the capabilities to the LeaseBackend."
        )


def _check_state_store(built: object) -> None:
    missing = sorted(name for name in get_protocol_members(StateStore) if not hasattr(built, name))
    if missing:
        raise WrongResult(
            f"The factory returned a {type(built).__name__}, which lacks {', '.join(missing)}. "
            "Return a StateStore from a plain `def`."
        )


async def _close(built: Any) -> None:
    # A driver may have started threads. No contract says that a state store can be closed before it is opened.
    with anyio.move_on_after(CLOSE_TIMEOUT), suppress(Exception):
        if inspect.iscoroutine(built):
            built.close()
        elif isinstance(built, LeaseBackend):
            await built._close_store()
        else:
            await built.aclose()


@contextmanager
def _refuse_connections() -> Iterator[None]:
    """Let each server appear to be down. An example may name a host that a test must not reach."""
    refusal = ConnectionRefusedError("the server is down")
    with ExitStack() as patches:
        for owner, name in ((socket.socket, "connect"), (socket.socket, "connect_ex"), (socket, "getaddrinfo")):
            patches.enter_context(patch.object(owner, name, side_effect=refusal))
        yield


def _is_about_a_missing_file(error: Exception, example: Section) -> bool:
    """Return whether the plugin may have refused the example only because this machine lacks its files or secrets."""
    keys = {key for key, value in example.items() if _names_something_missing(value)}
    if not keys:
        return False
    if isinstance(error, InvalidSettings):
        return all(problem.path[0] in keys for problem in error.problems if problem.path)
    return isinstance(error, FileNotFoundError | PermissionError | PluginError)


def _names_something_missing(value: Json) -> bool:
    if isinstance(value, Mapping):
        return "fromEnvVar" in value or any(map(_names_something_missing, value.values()))
    return isinstance(value, str) and os.path.isabs(value) and not os.path.exists(value)
