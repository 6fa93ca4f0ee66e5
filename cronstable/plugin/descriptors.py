"""Descriptors: the frozen values that hooks yield to declare a plugin's features. They need no heavy imports."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from cronstable.model.finding import Problem
from cronstable.model.job import JobOptions, Json

API_VERSION: tuple[int, int] = (3, 1)
"""The major and minor version of ``cronstable.api``.

The public package index has an unrelated cronstable 1.x. A plugin's lower bound, as in ``cronstable>=3.1,<4``, keeps
pip from choosing that package as its host.
"""

SUPPORTED_API_MAJORS = (2, 3)
"""A plugin for any other major version is refused. API 3 has the hooks and descriptors of API 2."""

IMPORT_PREFIX = "import "

JsonSchema = Mapping[str, Any]
"""A JSON Schema (draft 2020-12) as plain data."""

Section = Mapping[str, Json]
"""A validated configuration section, with variables interpolated and schema defaults filled in."""


class Capability(StrEnum):
    """A guarantee that a backend offers. A configuration that needs a missing capability is refused."""

    LEASE = "lease"
    """A store grants one holder at a time; the view has a ``lease``."""
    FENCED = "fenced"
    """No two nodes act as leader at one instant while the store works."""
    EXPIRES_ITSELF = "expires-itself"
    """The store removes a dead holder's lease by itself, so the host takes over no record for its age."""
    OCCURRENCE_CLAIMS = "occurrence-claims"
    """The store implements ``ClaimLog``."""
    LARGE_CLAIM_LOG = "large-claim-log"
    """The claim log holds 16 MiB or more, so waiting runs get 4 MiB and not 80 KiB. Claims take the same room."""
    REBOOT_MARKS = "reboot-marks"
    """The store implements ``RebootMarks``."""
    SPREAD = "spread"
    """``distribution: spread`` works."""
    KEEPS_NONCE = "keeps-nonce"
    """A store with EXPIRES_ITSELF reports ``Vacant.nonce``. Otherwise ``status`` warns that it hides restores."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ElectionBackend:
    """An election backend, selected with ``cluster.backend: <name>`` and configured in ``cluster.<name>``.

    ``factory(context, host)`` returns an ``Election``.
    """

    name: str
    factory: str
    schema: JsonSchema | None = None
    capabilities: frozenset[Capability] = frozenset()
    parse: Callable[[Section], object] | None = None
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class StateStoreBackend:
    """A durable state store, selected with ``state.backend: <name>`` and configured in ``state.<name>``.

    Without a ``schema``, the store's section is all of ``state``. ``factory(settings, host)`` returns a ``StateStore``,
    without I/O.
    """

    name: str
    factory: str
    schema: JsonSchema | None = None
    capabilities: frozenset[Capability] = frozenset()
    parse: Callable[[Section], object] | None = None
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifierBackend:
    """A notifier, configured under ``report.<name>`` in a job's hooks and in ``notify``.

    ``schema`` must not require keys that ``defaults`` could supply, because each file is validated separately.
    ``parse`` receives the merged section at load time, and returns None if it has no recipient.
    ``factory(settings, host)`` returns a ``Notifier``. It runs in a thread, so it may do slow imports. The host calls
    it for the first message, and again after an idle period.
    ``review_secret(section, problem, is_empty)`` receives each problem of a secret in the section, as it is written. It
    returns the problem to report, or None if the secret is not needed.
    ``check(settings)`` yields advisories about a section that works but is probably wrong. Paths start in the section.
    ``closes_incidents``: the notifier implements ``ClosesIncidents``.
    ``list_variables(settings)`` names the template variables that the section's messages use, such as ``message``. The
    host decides from them whether a message can show a ``Report.group``. Without it, the notifier gets no groups.
    ``unmuted_hooks``: the hooks whose reports the notifier gets while their job is muted, such as ``onFailure``.
    """

    name: str
    factory: str
    schema: JsonSchema | None = None
    parse: Callable[[Section], object] | None = None
    review_secret: Callable[[Section, Problem, bool], Problem | None] | None = None
    check: Callable[[Any], Iterable[Problem]] | None = None
    closes_incidents: bool = False
    list_variables: Callable[[Any], Iterable[str]] | None = None
    unmuted_hooks: tuple[str, ...] = ()
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class RunnerBackend:
    """A way to run jobs. It owns the job key ``name``, which holds a mapping and takes the place of ``command``.

    ``factory(settings, host)`` returns a ``Runner``. Its module is imported in a thread. It is then called on the event
    loop for each run and each warm-up, so it must not block.
    ``lifespan``: a ``"module:callable"`` for what runs share, such as connections. ``lifespan(host)`` returns an async
    context manager, which lasts from the first use until shutdown. Its value becomes the factory's third argument.
    Shutdown cancels it, so shield its cleanup. If it fails, the next run gets a new one.
    ``describe(settings)`` returns the line that is shown in place of a command. It must contain no secret.
    ``idempotent``: a second ``start`` of an attempt returns the first run. Only then is an unconfirmed start repeated.
    ``durable``: runs outlive their daemon, and another daemon can follow them.
    ``node_local(settings)`` returns True if each node may have its own engine. In a cluster, a durable run then stays
    with its node, as a command does. ``follow`` must return a ``lost`` end for a handle of another engine.
    ``cancellable``: ``cancel`` works. Without it, settings that end runs are refused.
    ``interrupted_if_unknown``: a lost run, an unconfirmed start and a timeout with an unconfirmed end all count as
    ``RunEnd.interrupted``. Without it they are failures, and a retry can double their work.
    ``enforces_timeout``: the engine ends a run at its ``executionTimeout``. A daemon that takes the run over cannot
    know how long the start took, so it then waits 30 s longer before it asks for the end.
    ``capture_stdout``: the default of the job key ``captureStdout``.
    ``secret_variables``: ``start`` also gets the variables that come ``fromFile``. Without it, they are refused.
    ``verbatim``: the keys, at any depth of the section, in whose values ``${VAR}`` is not expanded, such as scripts.
    ``check(settings, options)`` yields the problems of other job keys with this section. Paths start at the job.
    ``ignored_keys``: the job keys that have no effect, as dotted paths, each with a remedy. Validation warns of those
    that a job sets itself. A runner without exit codes lists ``successExitCodes``. ``skipExitCodes`` is then refused.
    """

    name: str
    factory: str
    schema: JsonSchema
    parse: Callable[[Section], object] | None = None
    describe: Callable[[Any], str] | None = None
    idempotent: bool = False
    durable: bool = True
    node_local: Callable[[Any], bool] | None = None
    cancellable: bool = True
    interrupted_if_unknown: bool = False
    enforces_timeout: bool = False
    lifespan: str | None = None
    capture_stdout: bool = False
    secret_variables: bool = False
    verbatim: frozenset[str] = frozenset()
    check: Callable[[Any, JobOptions], Iterable[Problem]] | None = None
    ignored_keys: Mapping[str, str] = field(default_factory=dict)
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigFragment:
    """A set of configuration keys that a plugin adds. Each key may belong to only one plugin.

    ``schemas`` maps dotted paths to JSON Schemas, such as ``{"cluster.listen": {"type": "string"}}``. A job key, such
    as ``jobs[].retries``, is also allowed under ``defaults`` unless it is in ``not_in_defaults``.
    """

    id: str
    schemas: Mapping[str, JsonSchema] = field(default_factory=dict)
    not_in_defaults: frozenset[str] = frozenset()
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceProvider:
    """A long-running service that runs when the key ``section`` is configured, or always if ``section`` is empty.

    ``section`` is a top-level key or a key below ``cluster``. Editing it does not restart the election. ``parse`` may
    return None to disable the service. ``factory(settings, host)`` returns a ``Service``.
    """

    name: str
    factory: str
    section: str = ""
    schema: JsonSchema | None = None
    parse: Callable[[Section], object] | None = None
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class LogStoreBackend:
    """A log store, which is used when the top-level key ``section`` is configured.

    ``factory(settings, host)`` returns an async context manager whose value is a ``LogStore``. Its module is imported
    in a thread. Entering must not wait for the store. Leaving saves what is left, and is cancelled after five seconds.
    """

    name: str
    factory: str
    section: str
    schema: JsonSchema
    parse: Callable[[Section], object] | None = None
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class ObserverProvider:
    """An observer of runs, which lasts as long as the daemon.

    ``factory(context)`` receives an ``ObserverContext`` and returns an async context manager. Its value is an
    ``Observer``, or None if there is nothing to observe. The host enters it before the first run, and leaves it after
    the last one.
    ``key``: the job key that configures it, which a ``ConfigFragment`` declares. The host checks the secrets in it. An
    empty secret named ``url`` or ``dsn`` is only an advisory.
    ``check(value)`` yields the problems of that key's value, merged with ``defaults``. Paths start below the key.
    """

    name: str
    factory: str
    key: str = ""
    check: Callable[[Any], Iterable[Problem]] | None = None
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class CalendarSource:
    """A source of dates for ``except``. It owns the key ``name`` in each entry of the section ``calendars``.

    ``factory(value, context)`` receives the key's value and a ``CalendarContext``. It returns ``CalendarDates`` or
    raises ``InvalidSettings``. The host calls it for each calendar whenever it loads the configuration. It may block.
    """

    name: str
    factory: str
    schema: JsonSchema
    api: tuple[int, int] = API_VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleProvider:
    """The descriptor of an admission rule.

    ``factory(context)`` receives a ``RuleContext`` and returns an ``AdmissionRule``. The host calls it for each load of
    a configuration that uses one of ``keys``, or of every configuration if there are none. It may block.
    ``keys``: the job keys and top-level sections that configure it, such as ``jobs[].pool`` and ``pools``. A
    ``ConfigFragment`` declares them.
    ``schedule_key``: one of ``keys``. A job that has it may leave out ``schedule``, and the factory supplies one.
    """

    name: str
    factory: str
    keys: frozenset[str] = frozenset()
    schedule_key: str = ""
    api: tuple[int, int] = API_VERSION

    @property
    def job_keys(self) -> tuple[str, ...]:
        """The names of the job keys among ``keys``, sorted."""
        return tuple(sorted(key.removeprefix("jobs[].") for key in self.keys if key.startswith("jobs[].")))


@dataclass(frozen=True, slots=True, kw_only=True)
class CliCommand:
    """A subcommand. ``target`` names a ``click.Command`` as ``"module:command"``, which is imported on use.

    The name ``import FORMAT`` adds a subcommand to ``cronstable import``.
    """

    name: str
    help: str
    target: str
    api: tuple[int, int] = API_VERSION


Descriptor = (
    ElectionBackend
    | StateStoreBackend
    | NotifierBackend
    | ConfigFragment
    | ServiceProvider
    | CliCommand
    | RunnerBackend
    | ObserverProvider
    | CalendarSource
    | RuleProvider
    | LogStoreBackend
)
