"""Parses and checks the reporter sections of a ``report`` block."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cronstable.config.model import prefix_paths
from cronstable.config.schema import fill_defaults
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import Json
from cronstable.plugin.descriptors import NotifierBackend
from cronstable.plugin.errors import InvalidSettings
from cronstable.plugin.manager import Plugins


def parse_notifier_settings(backend: NotifierBackend, section: Mapping[str, Json]) -> object:
    """Parse a reporter's section into the settings for its factory. Return None if it has no destination.

    Raises ``InvalidSettings``. A faulty plugin may raise any other exception.
    """
    filled = fill_defaults(backend.schema or {}, section)
    return backend.parse(filled) if backend.parse is not None else filled


def check_reporters(report: Json, path: KeyPath, plugins: Plugins) -> Iterator[Problem]:
    """Yield the problems that notifiers find in the ``report`` block at ``path``, which passed the schema."""
    if not isinstance(report, Mapping):
        return
    for name, section in report.items():
        provided = plugins.notifiers.get(name)
        if provided is None or not isinstance(section, Mapping):
            continue
        try:
            parse_notifier_settings(provided.descriptor, section)
        except InvalidSettings as error:
            yield from prefix_paths((*path, name), error.problems)
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            # Omit the error's text, which may quote a secret.
            yield Problem((*path, name), f"plugin {provided.plugin} failed on this section: {type(error).__name__}")
