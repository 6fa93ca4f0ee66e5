"""Validates descriptors, and raises a ``PluginError`` that names the mistake and its remedy.

``check`` runs on every descriptor. The slower ``validate_schemas`` runs only on third-party descriptors at start; a
test runs it on this project's.
"""

import re
from collections.abc import Iterator, Mapping
from typing import TypeGuard

lazy from jsonschema import Draft202012Validator
lazy from jsonschema.exceptions import SchemaError

from cronstable.plugin.descriptors import (
    API_VERSION,
    IMPORT_PREFIX,
    SUPPORTED_API_MAJORS,
    CalendarSource,
    Capability,
    CliCommand,
    ConfigFragment,
    Descriptor,
    ElectionBackend,
    JsonSchema,
    LogStoreBackend,
    ObserverProvider,
    RuleProvider,
    RunnerBackend,
    ServiceProvider,
    StateStoreBackend,
)
from cronstable.plugin.errors import PluginError

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]*")
_TARGET = re.compile(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)*:[A-Za-z_]\w*(\.[A-Za-z_]\w*)*")
_KEY_PATH = re.compile(r"[A-Za-z_$][\w$-]*(\[\])?(\.[A-Za-z_$][\w$-]*(\[\])?)*")
_RULE_KEY = re.compile(r"(jobs\[\]\.)?[A-Za-z_][\w-]*")

_FIRST_PARTY = "https://cronstable.dev/schema/"
"""The start of the ``$id`` of this project's schemas. Checking them at every start would double its time."""

_SUBSCHEMA = ("additionalProperties", "items", "contains", "not", "if", "then", "else", "propertyNames")
_SUBSCHEMAS = ("allOf", "anyOf", "oneOf", "prefixItems")
_NAMED_SUBSCHEMAS = ("properties", "patternProperties", "$defs", "dependentSchemas")
_CONDITIONS = frozenset({"not", "if", "then", "else", "allOf", "anyOf", "oneOf", "dependentSchemas", "propertyNames"})
"""Keywords whose subschemas only add constraints to an object, and so need no ``additionalProperties``."""


def check(descriptor: Descriptor) -> None:
    """Check a descriptor's structure, API version, names and targets."""
    _check_api(descriptor.api)
    if not isinstance(descriptor, ConfigFragment | CliCommand):
        _check_name(descriptor.name)
        _check_target("factory", descriptor.factory)
    match descriptor:
        case ConfigFragment():
            _check_fragment(descriptor)
        case CliCommand(name=name):
            _check_name(name.removeprefix(IMPORT_PREFIX) if isinstance(name, str) else name)
            _check_target("target", descriptor.target)
        case ObserverProvider():
            _check_observer(descriptor)
        case RuleProvider():
            _check_rule(descriptor)
        case LogStoreBackend():
            _check_log_store(descriptor)
        case CalendarSource():
            _check_section(descriptor.schema or {})
        case _:
            _check_parse(descriptor.parse)
            if isinstance(descriptor, ElectionBackend | StateStoreBackend):
                _check_capabilities(descriptor.capabilities)
            _check_section(descriptor.schema)
            if isinstance(descriptor, RunnerBackend):
                _check_runner(descriptor)
            if isinstance(descriptor, ServiceProvider) and descriptor.section:
                _check_name(descriptor.section.removeprefix("cluster."))


def is_first_party(descriptor: Descriptor) -> bool:
    """Return True if all of a descriptor's schemas are this project's, or if it has none."""
    if isinstance(descriptor, ConfigFragment):
        return descriptor.id.startswith(_FIRST_PARTY)
    return all(str(schema.get("$id")).startswith(_FIRST_PARTY) for _, schema in list_schemas(descriptor))


def validate_schemas(descriptor: Descriptor) -> None:
    """Check that a descriptor's schemas are valid, closed, self-contained and matched by their examples."""
    for where, schema in list_schemas(descriptor):
        _check_closed(where, schema)
        _check_self_contained(where, schema)
        try:
            Draft202012Validator.check_schema(schema)
        except SchemaError as error:
            raise PluginError(f"{where} is not a JSON Schema: {error.json_path}: {error.message}") from error
        _check_references(where, schema)
        validator = Draft202012Validator(schema)
        for number, example in enumerate(schema.get("examples", ())):
            for mismatch in validator.iter_errors(example):
                raise PluginError(f"example {number} of {where} is not valid: {mismatch.json_path}: {mismatch.message}")


def list_schemas(descriptor: Descriptor) -> Iterator[tuple[str, JsonSchema]]:
    """Yield each schema of a descriptor with a label for error messages."""
    match descriptor:
        case ConfigFragment():
            for path, schema in descriptor.schemas.items():
                yield f"the schema of {path}", schema
        case CliCommand() | ObserverProvider() | RuleProvider():
            return
        case _:
            if descriptor.schema is not None:
                yield "its schema", descriptor.schema


def map_key_schemas(descriptor: Descriptor) -> Mapping[str, JsonSchema]:
    """Return the schema of each configuration key that a descriptor owns, by its dotted path."""
    match descriptor:
        case ConfigFragment():
            return descriptor.schemas
        case ElectionBackend(name=name, schema=schema) if schema is not None:
            return {f"cluster.{name}": schema}
        case StateStoreBackend(name=name, schema=schema) if schema is not None:
            return {f"state.{name}": schema}
        case RunnerBackend(name=name):
            return {f"jobs[].{name}": descriptor.schema}
        case ServiceProvider(section=section, schema=schema) if section and schema is not None:
            return {section: schema}
        case LogStoreBackend(section=section):
            return {section: descriptor.schema}
        case _:
            return {}


def _check_api(api: object) -> None:
    if not (isinstance(api, tuple) and len(api) == 2 and all(isinstance(part, int) for part in api)):
        raise PluginError(f"api is {api!r}; it must be (major, minor), as API_VERSION of cronstable.api is")
    major, minor = api
    if major not in SUPPORTED_API_MAJORS:
        raise PluginError(
            f"it was written for plugin API {major}.{minor}, this host supports {API_VERSION[0]}.{API_VERSION[1]}; "
            f"install a release of the plugin for API {API_VERSION[0]}"
        )


def _check_runner(backend: RunnerBackend) -> None:
    if (backend.schema or {}).get("type") != "object":
        raise PluginError("its schema must describe a mapping; say type: object")
    if backend.lifespan is not None:
        _check_target("lifespan", backend.lifespan)


def _check_log_store(backend: LogStoreBackend) -> None:
    _check_name(backend.section)
    _check_parse(backend.parse)
    _check_section(backend.schema or {})
    if backend.schema.get("type") != "object":
        raise PluginError("its schema must describe a mapping; say type: object")


def _check_observer(provider: ObserverProvider) -> None:
    if provider.key != "":
        _check_name(provider.key)
    if provider.check is not None and not (callable(provider.check) and provider.key):
        raise PluginError("check must be a callable, and key must name the job key that it checks")


def _check_rule(provider: RuleProvider) -> None:
    keys: object = provider.keys
    if not (isinstance(keys, frozenset) and all(_RULE_KEY.fullmatch(str(key)) for key in keys)):
        raise PluginError(f"keys is {keys!r}; it must be a frozenset of keys such as 'pools' or 'jobs[].pool'")
    if provider.schedule_key and not (provider.schedule_key in keys and provider.schedule_key.startswith("jobs[].")):
        raise PluginError(f"schedule_key is {provider.schedule_key!r}; it must be one of the job keys in keys")


def _check_name(name: object) -> None:
    if not (isinstance(name, str) and _NAME.fullmatch(name)):
        raise PluginError(f"the name {name!r} is not a letter followed by letters, digits, '-' or '_'")


def _check_target(key: str, target: object) -> None:
    if not (isinstance(target, str) and _TARGET.fullmatch(target)):
        raise PluginError(f"{key} is {target!r}; it must be a string 'package.module:callable'")


def _check_parse(parse: object) -> None:
    if parse is not None and not callable(parse):
        raise PluginError(f"parse is {parse!r}; it must be a callable or None")


def _check_capabilities(capabilities: object) -> None:
    if not (isinstance(capabilities, frozenset) and all(isinstance(c, Capability) for c in capabilities)):
        raise PluginError(f"capabilities is {capabilities!r}; it must be a frozenset of Capability")


def _check_section(schema: object) -> None:
    if schema is None:
        return
    if not _is_schema(schema):
        raise PluginError(f"its schema is a {type(schema).__name__}; it must be a mapping or None")
    if not schema.get("$id"):
        raise PluginError("its schema has no $id; give it a unique URI")
    if not schema.get("examples"):
        raise PluginError("its schema has no examples; give at least one valid section")


def _check_fragment(fragment: ConfigFragment) -> None:
    if not (isinstance(fragment.id, str) and fragment.id):
        raise PluginError("a configuration fragment has no id; give it a unique URI")
    for path, schema in fragment.schemas.items():
        where = f"the schema of {path}"
        if not (isinstance(path, str) and _KEY_PATH.fullmatch(path)):
            raise PluginError(f"{path!r} is not a key path such as 'cluster.listen' or 'jobs[].retries'")
        if not _is_schema(schema):
            raise PluginError(f"{where} is a {type(schema).__name__}; it must be a mapping")
        if not (schema.get("examples") or _is_enumerated(schema)):
            raise PluginError(f"{where} has no examples; give at least one valid value")
    for path in fragment.not_in_defaults:
        if path not in fragment.schemas:
            raise PluginError(f"not_in_defaults names {path}, of which the fragment has no schema")


def _is_schema(value: object) -> TypeGuard[JsonSchema]:
    return isinstance(value, Mapping)


def _is_enumerated(schema: JsonSchema) -> bool:
    """Return whether a schema lists all its values, and so needs no examples."""
    return schema.get("type") == "boolean" or "enum" in schema or "const" in schema


def _walk(schema: JsonSchema, condition: bool = False) -> Iterator[tuple[JsonSchema, bool]]:
    """Yield a schema and all its subschemas, each with a flag for being below a keyword in ``_CONDITIONS``."""
    yield schema, condition
    for key, value in schema.items():
        inside = condition or key in _CONDITIONS
        if key in _SUBSCHEMA:
            children = [value]
        elif key in _SUBSCHEMAS and isinstance(value, list | tuple):
            children = list(value)
        elif key in _NAMED_SUBSCHEMAS and isinstance(value, Mapping):
            children = list(value.values())
        else:
            continue
        for child in children:
            if _is_schema(child):
                yield from _walk(child, inside)


def _check_closed(where: str, schema: JsonSchema) -> None:
    """Require every object to restrict its keys or their values, so that users' typos are reported."""
    for part, condition in _walk(schema):
        kind = part.get("type")
        is_object = kind == "object" or (isinstance(kind, list | tuple) and "object" in kind) or "properties" in part
        if is_object and not condition and part.get("additionalProperties", True) in (True, {}):
            keys = ", ".join(part.get("properties", ())) or "none"
            raise PluginError(f"{where} leaves an object open (keys: {keys}); set additionalProperties: false")


def _check_self_contained(where: str, schema: JsonSchema) -> None:
    """Require local references and an ``$id``. Without one, ``#`` changes meaning when the schema is embedded."""
    for part, _ in _walk(schema):
        for key in ("$ref", "$dynamicRef"):
            reference = part.get(key)
            if reference is None:
                continue
            if not (isinstance(reference, str) and reference.startswith("#")):
                raise PluginError(f"{where} is not self-contained: {key} {reference!r}; copy what it needs into $defs")
            if not schema.get("$id"):
                raise PluginError(f"{where} has {key} {reference!r} but no $id to resolve it against")


def _follow_pointer(schema: JsonSchema, pointer: str) -> object:
    """Return what a JSON pointer such as ``/$defs/name`` leads to through mappings, or None."""
    if pointer and not pointer.startswith("/"):
        return None
    target: object = schema
    for step in pointer.split("/")[1:]:
        name = step.replace("~1", "/").replace("~0", "~")
        target = target.get(name) if isinstance(target, Mapping) else None
    return target


def _check_references(where: str, schema: JsonSchema) -> None:
    """Require each reference to name an anchor or a part of the schema."""
    anchors = {part.get(key) for part, _ in _walk(schema) for key in ("$anchor", "$dynamicAnchor")}
    for part, _ in _walk(schema):
        for key in ("$ref", "$dynamicRef"):
            reference = part.get(key)
            if reference is None or reference[1:] in anchors:
                continue
            if _follow_pointer(schema, reference[1:]) is None:
                raise PluginError(f"{where} is not self-contained: {key} {reference!r} is not defined in it")
