"""Composes one JSON Schema from the plugins' fragments, and applies its defaults.

Each key path has one owner. A parent without an owner, such as ``jobs[].onFailure``, becomes a mapping that allows only
its children. Job keys are also allowed under ``defaults``, unless their fragment excludes them.
"""

import copy
from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec import Struct, field

from cronstable.config.document import IGNORED_PREFIX
from cronstable.cron.lengths import LENGTH_PATTERN, SECONDS_FORMAT
from cronstable.model.finding import KeyPath
from cronstable.model.job import MASK_KEY, Json
from cronstable.plugin.descriptors import JsonSchema
from cronstable.plugin.hints import REPORTING_SECTIONS, SHARED_DEFAULTS
from cronstable.plugin.manager import Plugins

JOB: Final = "jobs[]"
JOB_REQUIRED: Final = ("name", "command", "schedule")
_MASK_SCHEMA: Final[JsonSchema] = {
    "type": "boolean",
    "description": "If false, this reporter gets the job's output with its secrets. The default is true.",
    "examples": [False],
}

type Schema = dict[str, Any]


class _PathNode(Struct):
    """A node in the tree of key paths. It represents a key or the items of a list."""

    schema: JsonSchema | None = None
    owner: str = ""
    keys: dict[str, _PathNode] = field(default_factory=dict)
    items: _PathNode | None = None


class ComposedSchema(Struct, frozen=True):
    """The schema of this installation.

    ``owners`` maps dotted key paths to distributions. ``conflicts`` has a message for each path with two owners. A
    schema with conflicts is unusable. ``schema`` requires ``command``; a key in ``runners`` lifts that requirement.
    A key in ``schedule_keys`` does the same for ``schedule``. ``defaults_sections`` are the top-level keys that hold
    job keys.
    """

    schema: Schema
    owners: Mapping[str, str]
    conflicts: tuple[str, ...] = ()
    runners: frozenset[str] = frozenset()
    schedule_keys: frozenset[str] = frozenset()
    defaults_sections: tuple[str, ...] = ("defaults",)

    def is_in_defaults(self, path: KeyPath) -> bool:
        """Return True if ``path`` begins with one of the ``defaults_sections``."""
        return bool(path) and path[0] in self.defaults_sections

    def to_dotted_path(self, path: KeyPath) -> str:
        """Convert a document path to a fragment path such as ``jobs[].name``. ``defaults`` becomes ``jobs[]``."""
        steps: list[str] = []
        for part in path:
            if isinstance(part, str):
                steps.append(part)
            elif steps:
                steps[-1] += "[]"
        if self.is_in_defaults(path):
            steps[0] = JOB
        return ".".join(steps)

    def find_owner(self, path: KeyPath) -> str:
        """Return the distribution that owns ``path`` or its nearest parent."""
        steps = self.to_dotted_path(path).split(".")
        if len(path) > 2 and (source := self.owners.get(f"{path[0]}.*.{path[2]}")) is not None:
            return source
        for end in range(len(steps), 0, -1):
            dotted = ".".join(steps[:end])
            owner = self.owners.get(dotted) or self.owners.get(dotted.removesuffix("[]"))
            if owner is not None:
                return owner
        return "cronstable"


def compose(plugins: Plugins) -> ComposedSchema:
    """Combine the schemas of all fragments, backends, services, runners and notifiers."""
    tree = _PathNode()
    owners: dict[str, str] = {}
    conflicts: list[str] = []
    not_in_defaults = set(plugins.runners)
    for path, owned, owner in _list_schemas(plugins):
        part = _walk_to(tree, path)
        if part.schema is not None:
            conflicts.append(f"the key `{path}` is owned by {part.owner} and by {owner}; only one of them can have it")
            continue
        part.schema, part.owner = owned, owner
        owners[path] = owner
    for fragment in plugins.fragments:
        not_in_defaults |= {p.removeprefix(f"{JOB}.") for p in fragment.descriptor.not_in_defaults}
    jobs = _walk_to(tree, JOB)
    job_schema = _render(JOB, jobs, conflicts)
    job_schema["required"] = list(JOB_REQUIRED)
    defaults = _PathNode(keys={key: part for key, part in jobs.keys.items() if key not in not_in_defaults})
    properties: Schema = {
        "jobs": {"type": "array", "items": job_schema, "description": "The commands to run and their schedules."},
        "defaults": _render("defaults", defaults, []) | {"description": "Default values for this file's jobs."},
    }
    for key, part in tree.keys.items():
        if key != "jobs":
            properties[key] = _render(key, part, conflicts)
    defaults_sections = ["defaults"]
    if SHARED_DEFAULTS in properties:
        properties[SHARED_DEFAULTS] = properties["defaults"] | properties[SHARED_DEFAULTS]
        defaults_sections.append(SHARED_DEFAULTS)
    if "calendars" in properties:
        sources = {name: source.descriptor.schema for name, source in plugins.calendar_sources.items()}
        own = properties["calendars"]["additionalProperties"]
        properties["calendars"]["additionalProperties"] = {**own, "properties": {**own["properties"], **sources}}
        owners |= {f"calendars.*.{name}": each.plugin.distribution for name, each in plugins.calendar_sources.items()}
    root: Schema = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": "https://cronstable.dev/schema/cronstable",
        "title": "cronstable configuration",
        "type": "object",
        "properties": properties,
        "additionalProperties": False,
    }
    schedule_keys = {rule.descriptor.schedule_key.removeprefix(f"{JOB}.") for rule in plugins.rules.values()} - {""}
    runners = frozenset(plugins.runners)
    return ComposedSchema(root, owners, tuple(conflicts), runners, frozenset(schedule_keys), tuple(defaults_sections))


def compose_schema(plugins: Plugins) -> dict[str, Json]:
    """Return the JSON Schema (draft 2020-12) of this installation, for use in editors."""
    composed = compose(plugins)
    schema, job = composed.schema, composed.schema["properties"]["jobs"]["items"]
    job |= {"required": ["name", "schedule"], "oneOf": [{"required": [key]} for key in ("command", *plugins.runners)]}
    if composed.schedule_keys:
        any_of = [{"required": [key]} for key in ("schedule", *sorted(composed.schedule_keys))]
        job |= {"required": ["name"], "anyOf": any_of}
    schema["patternProperties"] = {f"^{IGNORED_PREFIX}": {"description": "Ignored, so that it can hold YAML anchors."}}
    _list_backends(schema, "cluster", [name for name in plugins.election_backends if name != "none"])
    _list_backends(schema, "state", list(plugins.state_stores))
    with_lengths: dict[str, Json] = _allow_lengths(schema)
    return with_lengths


def _allow_lengths(part: Any) -> Any:
    """Return a copy of a schema in which seconds may be text. An editor sees a length before it is converted."""
    if isinstance(part, list):
        return [_allow_lengths(item) for item in part]
    if not isinstance(part, Mapping):
        return part
    if part.get("format") != SECONDS_FORMAT or "type" not in part:
        return {key: value if key in ("default", "examples") else _allow_lengths(value) for key, value in part.items()}
    types = [part["type"]] if isinstance(part["type"], str) else part["type"]
    pattern = "|".join(filter(None, [part.get("pattern"), f"^(?=.){LENGTH_PATTERN}$"]))
    rest = {key: value for key, value in part.items() if key != "format"}
    return rest | {"type": list(dict.fromkeys([*types, "string"])), "pattern": pattern}


def fill_defaults(schema: JsonSchema, section: Mapping[str, Json]) -> dict[str, Json]:
    """Return a deep copy of ``section`` with the schema's default for each missing key.

    A missing mapping is not created, because its presence can turn a feature on.
    """
    properties: Mapping[str, JsonSchema] = schema.get("properties", {})
    filled = {key: _fill_value(properties.get(key, {}), value) for key, value in section.items()}
    for key, child in properties.items():
        if key not in filled and "default" in child:
            filled[key] = copy.deepcopy(child["default"])
    return filled


def _fill_value(schema: JsonSchema, value: Json) -> Json:
    if isinstance(value, list):
        return [_fill_value(schema.get("items", {}), item) for item in value]
    return fill_defaults(schema, value) if isinstance(value, dict) else value


def _list_backends(schema: Schema, key: str, backends: list[str]) -> None:
    section = schema["properties"].get(key, {})
    backend = section.get("properties", {}).get("backend")
    if backends and backend is not None:
        listed = {**backend, "enum": sorted({*backends, backend.get("default", backends[0])})}
        section["properties"] = {**section["properties"], "backend": listed}


def _list_schemas(plugins: Plugins) -> Iterator[tuple[str, JsonSchema, str]]:
    for fragment in plugins.fragments:
        for path, schema in fragment.descriptor.schemas.items():
            yield path, schema, fragment.plugin.distribution
    for name, backend in plugins.election_backends.items():
        if backend.descriptor.schema is not None:
            yield f"cluster.{name}", backend.descriptor.schema, backend.plugin.distribution
    for name, store in plugins.state_stores.items():
        if store.descriptor.schema is not None:
            yield f"state.{name}", store.descriptor.schema, store.plugin.distribution
    for service in plugins.services.values():
        if service.descriptor.section and service.descriptor.schema is not None:
            yield service.descriptor.section, service.descriptor.schema, service.plugin.distribution
    for logs in plugins.log_stores.values():
        yield logs.descriptor.section, logs.descriptor.schema, logs.plugin.distribution
    for name, runner in plugins.runners.items():
        yield f"{JOB}.{name}", runner.descriptor.schema, runner.plugin.distribution
    for name, notifier in plugins.notifiers.items():
        if notifier.descriptor.schema is not None:
            schema = notifier.descriptor.schema
            keys = {**schema.get("properties", {})}
            keys.setdefault(MASK_KEY, _MASK_SCHEMA)
            for section in REPORTING_SECTIONS:
                yield f"{section}.report.{name}", {**schema, "properties": keys}, notifier.plugin.distribution


def _walk_to(tree: _PathNode, path: str) -> _PathNode:
    part = tree
    for step in path.split("."):
        key = step.removesuffix("[]")
        part = part.keys.setdefault(key, _PathNode())
        if key != step:
            part.items = part.items or _PathNode()
            part = part.items
    return part


def _render(path: str, part: _PathNode, conflicts: list[str]) -> Schema:
    if part.items is not None:
        return {"type": "array", "items": _render(f"{path}[]", part.items, conflicts)}
    if part.schema is not None and not part.keys:
        return dict(part.schema)
    base: Schema = dict(part.schema or {"type": "object", "additionalProperties": False})
    inside = base.get("properties", {})
    for key in part.keys:
        if key in inside:
            other = _find_first_owner(part.keys[key])
            conflicts.append(f"the key `{path}.{key}` is owned by {part.owner} and by {other}")
    base["properties"] = inside | {
        key: _render(f"{path}.{key}", child, conflicts) for key, child in part.keys.items() if key not in inside
    }
    return base


def _find_first_owner(part: _PathNode) -> str:
    children = [*part.keys.values(), *([part.items] if part.items else [])]
    return part.owner or next((_find_first_owner(child) for child in children), "cronstable")
