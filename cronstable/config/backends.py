"""Checks and parses the two sections that select a backend, ``cluster`` and ``state``.

The backend is selected before schema validation, while all values are still text. Keys of other backends get a
specific finding here and are hidden from the schema, which would only call them unknown.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from msgspec import Struct

from cronstable.config.model import DEFAULT_CATCH_UP_WINDOW, ClusterConfig, StateConfig
from cronstable.config.schema import fill_defaults
from cronstable.config.validation.messages import find_close_match
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Json
from cronstable.plugin import hints
from cronstable.plugin.descriptors import Capability, ElectionBackend, JsonSchema, Section, StateStoreBackend
from cronstable.plugin.manager import Plugins

DEFAULT_BACKENDS: Final = {"cluster": "gossip", "state": "filesystem"}
MIN_RUNS_PER_JOB: Final = 2
"""Lower limit of ``maxRunsPerJob``. Runs can be recorded out of order, so keeping only one could lose the latest."""


class Selection(Struct):
    """The backend that a section selects.

    ``backend`` is None if it is not installed. ``usable`` holds the keys to validate against the schema. The paths of
    ``problems`` start at the root of the file.
    """

    backend: ElectionBackend | StateStoreBackend | None
    usable: dict[str, Json]
    problems: list[Problem]


def select_election(cluster: Section, chosen: str, plugins: Plugins) -> Selection:
    """Look up the election backend ``chosen`` and report the keys of ``cluster`` that do not belong to it."""
    known = _list_known(hints.ELECTION_BACKEND) | set(plugins.election_backends)
    owned = [path for fragment in plugins.fragments for path in fragment.descriptor.schemas]
    owned += [service.descriptor.section for service in plugins.services.values()]
    other_backends = known - {chosen}
    skipped = {key for key in other_backends.intersection(cluster) if f"cluster.{key}" not in owned}
    if chosen not in plugins.election_backends:
        return _report_missing("cluster", _omit(cluster, skipped), chosen, plugins)
    problems = [
        Problem(
            ("cluster", key),
            f"the section `{key}` belongs to `backend: {key}`, but the backend is `{chosen}`",
            hint="only the section of the chosen backend is allowed here",
        )
        for key in sorted(skipped)
    ]
    gossip_keys = [key for key in cluster if key in hints.GOSSIP_KEYS]
    if gossip_keys and chosen != "gossip":
        skipped.update(gossip_keys)
        problems.append(_report_gossip_keys(gossip_keys, chosen))
    if "observability" in cluster and not any(f"{path}.".startswith("cluster.observability.") for path in owned):
        skipped.add("observability")
        reason = plugins.explain_missing("configuration key", "cluster.observability")
        problems.append(Problem(("cluster", "observability"), "no plugin provides this key", hint=reason))
    return _select(plugins.election_backends[chosen].descriptor, _omit(cluster, skipped), problems)


def select_store(state: Section, chosen: str, plugins: Plugins) -> Selection:
    """Look up the state store ``chosen`` and report the keys of ``state`` that belong to other stores."""
    owners = _map_store_keys(plugins)
    foreign = {key: owners[key][0] for key in state if key in owners and chosen not in owners[key]}
    if chosen not in plugins.state_stores:
        return _report_missing("state", _omit(state, foreign), chosen, plugins)
    problems = [
        Problem(
            ("state", key),
            f"the key `{key}` belongs to the store `{owner}`, but the store is `{chosen}`",
            hint=f"remove it, or set `backend: {owner}`",
        )
        for key, owner in foreign.items()
    ]
    return _select(plugins.state_stores[chosen].descriptor, _omit(state, foreign), problems)


def read_never_lead(cluster: Json) -> bool:
    """Return the value of ``neverLead`` in a ``cluster`` section."""
    return isinstance(cluster, dict) and cluster.get("neverLead") is True


def parse_cluster(
    cluster: dict[str, Json],
    backend: ElectionBackend,
    schema: JsonSchema,
    hostname: str,
    services: Collection[str],
) -> ClusterConfig:
    """Parse a valid ``cluster`` section. ``services`` names its keys that configure services.

    Raises ``InvalidSettings`` with paths relative to the backend's own section.
    """
    filled = fill_defaults(schema, cluster)
    section = {key: value for key, value in filled.items() if key not in services}
    own = section.get(backend.name)
    settings_section: Section = own if isinstance(own, dict) else {}
    settings: object = backend.parse(settings_section) if backend.parse is not None else settings_section
    name = section.get("nodeName")
    node_name = name.strip() if isinstance(name, str) else ""
    service_sections = {key: filled[key] for key in services if key in cluster}
    return ClusterConfig(
        backend=backend,
        node_name=node_name or hostname,
        connect_timeout=_get_number(section, "connectTimeout", 10),
        elect_leader=Capability.LEASE in backend.capabilities or section.get("electLeader") is True,
        distribution=str(section.get("distribution", "single-leader")),
        settings=settings,
        section=section,
        service_sections=service_sections,
        never_leads=read_never_lead(section),
    )


def parse_state(state: Section, backend: StateStoreBackend, schema: JsonSchema) -> StateConfig:
    """Parse a valid ``state`` section.

    Raises ``InvalidSettings`` with paths relative to the store's own section, or to ``state`` if it has no schema.
    """
    section = fill_defaults(schema, state)
    own = section if backend.schema is None else section.get(backend.name)
    settings = own if isinstance(own, dict) else {}
    runs = int(_get_number(section, "maxRunsPerJob", 1000))
    grace = _get_number(section, "gcGraceSeconds", 604_800)
    return StateConfig(
        backend=backend,
        settings=backend.parse(settings) if backend.parse is not None else settings,
        section=section,
        max_runs_per_job=max(MIN_RUNS_PER_JOB, runs) if runs > 0 else None,
        fail_closed=section.get("onStoreUnavailable") == "fail-closed",
        gc_grace=grace if grace > 0 else None,
        max_ops_per_second=_get_number(section, "maxOpsPerSecond", 0),
        slot_ttl=_get_number(section, "slotTtlSeconds", 30),
        catch_up_window=_get_number(section, "catchUpWindow", DEFAULT_CATCH_UP_WINDOW),
    )


def _get_number(section: Section, key: str, default: float) -> float:
    value = section.get(key)
    return float(value if isinstance(value, int | float) else default)


def _omit(section: Section, keys: Collection[str]) -> dict[str, Json]:
    return {key: value for key, value in section.items() if key not in keys}


def _select(backend: ElectionBackend | StateStoreBackend, keys: dict[str, Json], problems: list[Problem]) -> Selection:
    if backend.schema is not None:
        # Validate the backend's section even if it is absent, because it may have required keys.
        keys.setdefault(backend.name, {})
    return Selection(backend, keys, problems)


def _list_known(kind: str) -> set[str]:
    """Return the backends of this kind that the project's own plugins provide, installed or not."""
    return {name for provided_kind, name in hints.PROVIDERS if provided_kind == kind}


def _map_store_keys(plugins: Plugins) -> dict[str, list[str]]:
    """Map each store-specific key of ``state`` to the stores that use it."""
    default = DEFAULT_BACKENDS["state"]
    owners = {name: [name] for name in _list_known(hints.STATE_STORE) - {default}}
    owners |= {key: [default] for key in hints.STATE_KEYS}
    by_plugin: dict[str, list[str]] = {}
    for name, provided in plugins.state_stores.items():
        if provided.descriptor.schema is not None:
            owners[name] = [name]
        elif not provided.plugin.builtin:
            by_plugin.setdefault(provided.plugin.distribution, []).append(name)
    for fragment in plugins.fragments:
        if stores := by_plugin.get(fragment.plugin.distribution):
            owners |= {path.split(".")[1]: stores for path in fragment.descriptor.schemas if path.startswith("state.")}
    return owners


def _report_missing(name: str, section: Section, chosen: str, plugins: Plugins) -> Selection:
    """Report that the backend ``chosen`` of the section ``name`` is not installed."""
    kind = hints.STATE_STORE if name == "state" else hints.ELECTION_BACKEND
    installed = set(plugins.state_stores) if name == "state" else set(plugins.election_backends) - {"none"}
    meant = None if chosen in _list_known(kind) else find_close_match(chosen, sorted(installed | _list_known(kind)))
    hint = f"did you mean `{meant}`?" if meant else plugins.explain_missing(kind, chosen)
    is_written = "backend" in section
    path = (name, "backend") if is_written else (name,)
    shown = f"`{chosen}`" if is_written else f"`{chosen}` (the default)"
    problem = Problem(
        path, f"there is no {kind} {shown} in this installation", allowed=tuple(sorted(installed)), hint=hint
    )
    # The backend's keys cannot be checked without its plugin, so do not report them as well.
    skipped = {chosen, *(key for key in section if f"{name}.{key}" in hints.PATHS)}
    return Selection(None, _omit(section, skipped), [problem])


def _report_gossip_keys(gossip_keys: list[str], chosen: str) -> Problem:
    keys = ", ".join(f"`{key}`" for key in gossip_keys)
    note = "; the connection to the store is not protected by this `tls`" if "tls" in gossip_keys else ""
    return Problem(
        ("cluster", gossip_keys[0]),
        f"without effect under `backend: {chosen}`: {keys}{note}",
        severity=Severity.ADVISORY,
        hint="these keys are for `backend: gossip`; remove them",
    )


def check_never_lead(cluster: Json, backend: ElectionBackend) -> Iterator[Problem]:
    """Refuse ``neverLead`` on a backend without a lease. Its nodes agree on the leader by a rule of their own."""
    if read_never_lead(cluster) and Capability.LEASE not in backend.capabilities:
        message = f"`neverLead` does not work with `backend: {backend.name}`, which can elect any member"
        yield Problem(("cluster", "neverLead"), message, hint="remove it, or use a backend with a lease")


def check_election_mode(cluster: Mapping[str, Json], backend: ElectionBackend) -> Iterator[Problem]:
    """Yield problems with ``distribution`` and ``electLeader`` for this backend. Needs converted values."""
    spread = cluster.get("distribution") == "spread"
    if Capability.LEASE in backend.capabilities:
        if spread and Capability.SPREAD not in backend.capabilities:
            yield Problem(
                ("cluster", "distribution"),
                f"`spread` does not work with `backend: {backend.name}`: the lease holder runs all Leader jobs",
                allowed=("single-leader",),
                hint="use the gossip backend to give each job its own node",
            )
        if cluster.get("electLeader") is False:
            yield Problem(
                ("cluster", "electLeader"),
                f"`backend: {backend.name}` always elects a leader, so `false` is ignored",
                severity=Severity.ADVISORY,
            )
    elif spread and cluster.get("electLeader") is not True:
        yield Problem(
            ("cluster", "distribution"),
            "`spread` has no effect without `electLeader: true`",
            severity=Severity.ADVISORY,
        )
