"""Reads ofelia's labels in a Compose file."""

import json
from collections.abc import Iterator
from typing import Final

import yaml

from cronstable_docker.ofelia.entries import GLOBAL, Entry, NotConvertible, Value
from cronstable_docker.ofelia.services import Service, explain_ignored, list_doubts

_LIST_OPTIONS: Final = ("volume", "volumes-from", "environment")
_MERGE: Final = "tag:yaml.org,2002:merge"
_NULL: Final = "tag:yaml.org,2002:null"
_BOOLEAN: Final = "tag:yaml.org,2002:bool"


def read_labels(text: str, path: str, remarks: list[str]) -> list[Entry]:
    """Return the jobs in the labels of all services. The YAML is read as nodes, which keep lines and spelling."""
    try:
        documents = [_read_mapping(node) for node in yaml.compose_all(text, yaml.SafeLoader)]
        return [entry for document in documents for entry in _read_document(document, path, remarks)]
    except yaml.MarkedYAMLError as error:
        line = f":{error.problem_mark.line + 1}" if error.problem_mark else ""
        raise NotConvertible(path + line, f"it is not valid YAML: {error.problem}") from None
    except yaml.YAMLError, RecursionError:
        raise NotConvertible(path, "it is not valid YAML") from None


def _read_mapping(node: yaml.Node | None) -> dict[str, yaml.Node]:
    """Return the values of a mapping with its merges, or nothing for another kind of node."""
    merged: dict[str, yaml.Node] = {}
    own = {}
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        if key.tag != _MERGE:
            own[str(key.value)] = value
            continue
        for other in value.value if isinstance(value, yaml.SequenceNode) else [value]:
            merged = _read_mapping(other) | merged
    return merged | own


def _read_document(document: dict[str, yaml.Node], path: str, remarks: list[str]) -> Iterator[Entry]:
    name = document.get("name")
    project = name.value if isinstance(name, yaml.ScalarNode) and name.value and "$" not in name.value else None
    if "include" in document:
        remarks.append(f"{_locate(document['include'], path)}: included files are not read; name them too")
    nodes = _read_mapping(document.get("services"))
    services = [_read_service(name, node, path, remarks) for name, node in nodes.items()]
    for service in services:
        remarks += list_doubts(service)
        for entry in _list_entries(service):
            entry.project = project
            if entry.kind != GLOBAL and (cause := explain_ignored(entry, service, services)):
                remarks.append(f"{entry.place}: {cause}, so {entry.name} is disabled")
                entry.is_ignored = True
            if entry.kind == "job-exec" and not service.has_label("service"):
                entry.service = service.name
                for value in entry.options.pop("container", []):
                    remarks.append(f"{value.place}: ofelia 0.3 ignores container here, and runs in {service.name}")
            yield entry


def _read_service(name: str, node: yaml.Node, path: str, remarks: list[str]) -> Service:
    keys = _read_mapping(node)
    for key in (key for key in ("extends", "label_file") if key in keys):
        remarks.append(f"{_locate(keys[key], path)}: labels that {name} gets from `{key}` are not read")
    image, labels = "".join(_read_words(keys.get("image"))), dict(_list_labels(keys.get("labels"), path))
    command = [*_read_words(keys.get("entrypoint")), *_read_words(keys.get("command"))]
    return Service(name, _locate(node, path), image, command, labels)


def _read_words(node: yaml.Node | None) -> list[str]:
    """Return the words of a text or of a list of texts."""
    items = node.value if isinstance(node, yaml.SequenceNode) else [node]
    texts = [item.value for item in items if isinstance(item, yaml.ScalarNode) and item.tag != _NULL]
    return [word.strip("\"';") for text in texts for word in text.split()]


def _locate(node: yaml.Node, path: str) -> str:
    return f"{path}:{node.start_mark.line + 1}"


def _list_labels(node: yaml.Node | None, path: str) -> Iterator[tuple[str, Value]]:
    """Yield ofelia's labels without their prefix, from the list form or the mapping form."""
    items = node.value if isinstance(node, yaml.SequenceNode) else []
    for key, value in [*((None, item) for item in items), *_read_mapping(node).items()]:
        place = _locate(value, path)
        if not isinstance(value, yaml.ScalarNode):
            if (key or next(iter(_read_mapping(value)), "")).startswith("ofelia."):
                raise NotConvertible(place, "a label must be text; put it in quotes")
            continue
        name, _, text = value.value.partition("=") if key is None else (key, "", value.value)
        if name.startswith("ofelia."):
            # Compose writes YAML's True as true.
            is_true = value.tag == _BOOLEAN and text.lower() == "true"
            yield name.removeprefix("ofelia."), Value("true" if is_true else text, place)


def _list_entries(service: Service) -> list[Entry]:
    entries: dict[tuple[str, str], Entry] = {}
    for label, value in service.labels.items():
        if label in ("enabled", "service"):
            continue
        parts = label.split(".")
        kind, name, key = (parts[0], ".".join(parts[1:-1]), parts[-1]) if len(parts) > 2 else (GLOBAL, "", label)
        entry = entries.setdefault((kind, name), Entry(kind, name, value.place, has_variables=True))
        for text in _split_list(value.text) if key.lower() in _LIST_OPTIONS else [value.text]:
            entry.add(key, text, value.place)
    return list(entries.values())


def _split_list(text: str) -> list[str]:
    """Return the items of a JSON array of strings, or else the text itself."""
    try:
        items = json.loads(text)
    except ValueError:
        return [text]
    return items if isinstance(items, list) and all(isinstance(item, str) for item in items) else [text]
