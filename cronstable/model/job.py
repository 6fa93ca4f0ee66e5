"""A configured job, after defaults, includes and interpolation are applied. ``job_keys.py`` declares its keys."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from types import MappingProxyType
from typing import Any, Final

from cronstable.cron.expression import Schedule
from cronstable.model.job_keys import JOB_KEYS, JobKey
from cronstable.model.maintenance import NO_WINDOWS, WindowSet
from cronstable.model.policies import (
    AlertPolicy,
    ClusterPolicy,
    ConcurrencyPolicy,
    FailsWhen,
    OnLeaseLost,
    OnMissed,
    read_alert_policy,
    read_retry_policy,
)
lazy from cronstable.model.secret_names import is_certain_secret

type Json = None | bool | int | float | str | list[Json] | dict[str, Json]
"""Any JSON value, such as a part of a validated configuration."""

MASK: Final = "[redacted]"
MASK_KEY: Final = "maskSecrets"
"""The key with which a reporter's section asks for unmasked output."""
BOUND_KEY: Final = "$bound"
"""The key under which the loader notes in a reporter's section for which hosts its secrets were written."""
SECRET_SOURCES = frozenset({"value", "fromFile", "fromEnvVar"})
"""The keys of a mapping that configures a secret."""

_NO_KEYS: Final[Mapping[str, Json]] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class JobOptions:
    """All settings of a job except its name, command and schedule.

    ``JobOptions()`` has the default of each key. Durations are in seconds. ``raw`` holds the validated keys that have
    no field here, under their YAML names. Secrets in it are still references, such as ``{"fromEnvVar": ...}``.
    ``from_crontab``: the job is a line of a crontab.
    ``rule_keys``: the settings of the job's admission rules, for the job-set ID and the job's definition.
    ``secret_files``: the name and the file of each variable that comes ``fromFile``. ``environment`` has the others.
    ``masked_variables``: the names of those in ``environment`` that are written as secrets.
    ``is_stdout_implied``: the job has no ``captureStdout``, so ``capture_stdout`` is true only with a log store.
    ``starts_in_home``: the job has no ``working_directory``, and starts in its ``HOME`` if a run can enter that.
    ``has_other_user``: ``user`` names another user than the daemon's own.
    ``named_variables``: the daemon's variables that such a job gets because its command names them.
    ``is_alert_implied``: the job's ``alert`` comes from the ``MAILTO`` of its crontab.
    ``hides_params_by_name``: a parameter whose name suggests a secret is one. A runner may rule that out.
    ``merged_hooks``: the plain merge of each hook that ``null`` or a change of host has altered in ``raw``.

    The properties read ``raw``, or else return the key's default.
    """

    # Jobs with equal settings share one instance.

    enabled: bool = JOB_KEYS["enabled"].default
    shell: str = JOB_KEYS["shell"].default
    capture_stdout: bool = JOB_KEYS["captureStdout"].default
    capture_stderr: bool = JOB_KEYS["captureStderr"].default
    save_limit: int = JOB_KEYS["saveLimit"].default
    max_line_length: int = JOB_KEYS["maxLineLength"].default
    stream_prefix: str = JOB_KEYS["streamPrefix"].default
    concurrency_policy: ConcurrencyPolicy = JOB_KEYS["concurrencyPolicy"].default
    cluster_policy: ClusterPolicy = JOB_KEYS["clusterPolicy"].default
    execution_timeout: float | None = None
    kill_timeout: float = JOB_KEYS["killTimeout"].default
    fails_when: FailsWhen = JOB_KEYS["failsWhen"].default
    environment: tuple[tuple[str, str], ...] = JOB_KEYS["environment"].default
    env_file: str | None = None
    working_directory: str | None = None
    user: str | int | None = None
    group: str | int | None = None
    priority: str = JOB_KEYS["priority"].default
    utc: bool = JOB_KEYS["utc"].default
    timezone: str | None = None
    raw: Mapping[str, Json] = field(default_factory=lambda: MappingProxyType({}))
    from_crontab: bool = False
    rule_keys: Mapping[str, Json] = field(default_factory=lambda: _NO_KEYS)
    secret_files: tuple[tuple[str, str], ...] = ()
    is_stdout_implied: bool = field(default=False, compare=False, repr=False)
    starts_in_home: bool = False
    has_other_user: bool = field(default=False, repr=False)
    hides_params_by_name: bool = field(default=False, compare=False, repr=False)
    named_variables: tuple[str, ...] = field(default=(), compare=False, repr=False)
    is_alert_implied: bool = field(default=False, compare=False, repr=False)
    merged_hooks: Mapping[str, Json] = field(default_factory=lambda: _NO_KEYS, repr=False)
    masked_variables: tuple[str, ...] = field(default=(), repr=False)

    @property
    def archive_output(self) -> bool:
        """True if the output of runs is kept in the state store."""
        return bool(self._read("archiveOutput"))

    @property
    def redact_archived_secrets(self) -> bool:
        """True if known secrets are redacted in archived output."""
        return bool(self._read("redactArchivedSecrets"))

    @property
    def cluster_scoped(self) -> bool:
        """True if ``concurrencyScope`` is ``cluster``."""
        return bool(self._read("concurrencyScope") == "cluster")

    @property
    def on_missed(self) -> OnMissed:
        """What to do with occurrences that could not start in time."""
        return OnMissed(self._read("onMissed"))

    @property
    def repairs_paused(self) -> bool:
        """True if ``onPaused`` is ``repair``, as written or by default."""
        if not has_on_paused(self):
            return self.on_missed is OnMissed.RUN_ALL
        return bool(self._read("onPaused") == "repair")

    @property
    def starting_deadline(self) -> float | None:
        """The seconds by which a run may start late, or None if there is no limit."""
        seconds = self._read("startingDeadlineSeconds")
        return None if seconds is None else float(seconds)

    @property
    def catch_up_jitter(self) -> float:
        """The seconds over which late starts are spread."""
        return float(self._read("catchupJitterSeconds"))

    @property
    def only_if_last_succeeded(self) -> bool:
        """True if the job is skipped after a run that did not succeed."""
        return bool(self._read("onlyIfLastSucceeded"))

    @property
    def success_exit_codes(self) -> frozenset[int]:
        """The exit codes that are no failure: 0, and those of ``successExitCodes``."""
        return frozenset({0, *self._read("successExitCodes")})

    @property
    def skip_exit_codes(self) -> frozenset[int]:
        """The exit codes with which a run says that it had nothing to do."""
        return frozenset(self._read("skipExitCodes"))

    @property
    def on_lease_lost(self) -> OnLeaseLost:
        """What to do with a run if its node may have lost leadership."""
        return OnLeaseLost(self._read("onLeaseLost"))

    @property
    def rerun_unfinished(self) -> bool:
        """True if ``onUnfinishedClaim`` is ``rerun``."""
        return bool(self._read("onUnfinishedClaim") == "rerun")

    @property
    def at_each_start(self) -> bool:
        """True if ``@reboot`` means each start of the daemon."""
        return bool(self._read("atEachStart"))

    @property
    def inherits_environment(self) -> bool:
        """True if the job gets all variables of the daemon."""
        if "inheritEnvironment" not in self.raw:
            return not self.has_other_user
        return bool(self.raw["inheritEnvironment"])

    @property
    def imported_from(self) -> Mapping[str, str]:
        """The keys of ``importedFrom``. Empty if the job has none."""
        return self._read("importedFrom") or {}

    @property
    def description(self) -> str:
        """What the job is for, as plain text. Empty if the job has none."""
        return str(self._read("description"))

    @property
    def tags(self) -> tuple[str, ...]:
        """The job's tags without repeats, those of ``defaults`` first."""
        return tuple(dict.fromkeys(self._read("tags") or ()))

    @property
    def calendars(self) -> tuple[str, ...]:
        """The names in ``except``, sorted and without repeats."""
        return tuple(sorted(set(self._read("except") or ())))

    @property
    def only_on(self) -> tuple[str, ...]:
        """The names in ``onlyOn``, sorted and without repeats."""
        return tuple(sorted(set(self._read("onlyOn") or ())))

    @property
    def on_nodes(self) -> tuple[str, ...]:
        """The names and patterns of the nodes that run the job. Empty if it has no ``onNodes``."""
        return tuple(self._read("onNodes") or ())

    def runs_on(self, node: str) -> bool:
        """Return False if ``onNodes`` keeps the job off the node with this name."""
        return not self.on_nodes or any(fnmatchcase(node, pattern) for pattern in self.on_nodes)

    @property
    def has_alert(self) -> bool:
        """True if the job has an ``alert`` section."""
        return self._read("alert") is not None

    @property
    def output_as_message(self) -> bool:
        """True if the report of a success is only the run's stdout."""
        return bool(self._read("outputAsMessage"))

    @property
    def has_retries(self) -> bool:
        """True if ``onFailure.retry`` allows a second attempt."""
        return read_retry_policy(self.raw).allows(1)

    @property
    def params(self) -> Mapping[str, Mapping[str, Any]]:
        """The declared parameters by name. Each may have ``default``, ``choices``, ``description`` and ``secret``."""
        return self._read("params") or {}

    @property
    def secret_params(self) -> list[str]:
        """The names of the parameters whose values are never shown or stored."""
        return [name for name, param in self.params.items() if self._is_secret_param(name, param)]

    def _is_secret_param(self, name: str, param: Mapping[str, Any]) -> bool:
        if "secret" in param:
            return bool(param["secret"])
        if "choices" in param:
            return False  # The file shows each value.
        return self.hides_params_by_name and is_certain_secret(name, param.get("default", ""))

    def mask_params(self, values: Iterable[tuple[str, str]]) -> tuple[tuple[str, str], ...]:
        """Return the (name, value) pairs with a placeholder for each secret value."""
        secret = self.secret_params
        return tuple((name, MASK if name in secret else value) for name, value in values)

    def fill_params(self, given: Iterable[tuple[str, str]]) -> dict[str, str]:
        """Return the value of each parameter in a run that was ``given`` these values."""
        return {name: param.get("default", "") for name, param in self.params.items()} | dict(given)

    def _read(self, key: str) -> Any:
        return self.raw[key] if key in self.raw else JOB_KEYS[key].default

    @staticmethod
    def build_schemas() -> dict[str, Mapping[str, Any]]:
        """Return the JSON Schema of each job key that the host itself reads, by its dotted path within a job."""
        return {name: key.build_schema() for name, key in JOB_KEYS.items() if key.schema}


def get_merged_hook(options: JobOptions, key: str) -> Json:
    """Return a hook as release 3.0 has merged it. Stored and shared hashes are computed from that form."""
    return options.merged_hooks.get(key, options.raw.get(key))


def has_on_paused(options: JobOptions) -> bool:
    """Return True if the job writes ``onPaused``."""
    return "onPaused" in options.raw


def gets_named_variables(options: JobOptions) -> bool:
    """Return True if the job gets ``TZ`` and its ``named_variables``, and not all variables of the daemon."""
    return options.has_other_user and "inheritEnvironment" not in options.raw


def has_masked_param(options: JobOptions, values: Iterable[tuple[str, str]]) -> bool:
    """Return True if one of the (name, value) pairs has the placeholder of ``mask_params``."""
    return any(value == MASK and name in options.secret_params for name, value in values)


def only_shows_stdout(options: JobOptions) -> bool:
    """Return True if the job's stdout is masked, searched and shown by ``logs``, but is neither reported nor archived.

    That is the default. A written ``captureStdout``, a log store or a runner's own default replaces it.
    """
    return options.is_stdout_implied and not options.capture_stdout


def reads_stdout(options: JobOptions) -> bool:
    """Return True unless the job has ``captureStdout: false``."""
    return options.capture_stdout or options.is_stdout_implied


def get_alert_policy(options: JobOptions) -> AlertPolicy | None:
    """Return the settings of ``alert``, or None if the job sends no alerts."""
    return read_alert_policy(options.raw.get("alert"))


def choose_hook_key(options: JobOptions, hook: str) -> str:
    """Return the job key that has the reporters of a hook. Without ``onLate``, a breach goes to the job's alert."""
    if hook == "onLate" and options.raw.get(hook) is None and get_alert_policy(options) is not None:
        return "alert"
    return hook


@dataclass(frozen=True, slots=True)
class Job:
    """One job of the job set.

    ``command``: a string is run by the shell (``[shell, "-c", command]``), a tuple is executed directly.
    ``source``: ``file:line`` of the definition, for messages.
    ``runner``: the key that the job has instead of a command, such as ``http``. ``command`` is then only a summary to
    display, and ``runner_settings`` is the parsed form of ``options.raw[runner]``.
    ``windows``: the maintenance windows that cover it. They are no part of its definition.
    """

    name: str
    command: str | tuple[str, ...]
    schedule: Schedule
    options: JobOptions
    source: str = ""
    runner: str | None = None
    runner_settings: object = field(default=None, compare=False, repr=False)
    windows: WindowSet = field(default=NO_WINDOWS, compare=False, repr=False)

    @property
    def calendar_names(self) -> set[str]:
        """The names in ``except`` and ``onlyOn``, also those that the job has from a parent."""
        inherited = (each.name for each in self.schedule.named_calendars)
        return {*self.options.calendars, *self.options.only_on, *inherited}


def read_key(options: JobOptions, key: JobKey) -> Any:
    """Return the value of a top-level key in ``options``, or its default."""
    return options._read(key.name) if key.field is None else getattr(options, key.field)


def is_every_node(job: Job) -> bool:
    """Return True if the job's policy asks each node to run it."""
    return job.options.cluster_policy is ClusterPolicy.EVERY_NODE
