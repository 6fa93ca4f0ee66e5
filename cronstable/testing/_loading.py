"""Loads a test's configuration with the daemon's loader."""

from __future__ import annotations

import os.path
from collections.abc import Iterable, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec import structs

from cronstable.config import load
from cronstable.config.model import LoadResult
from cronstable.plugin.manager import Plugins

LOADED_AT: Final = 1_798_761_600


def name_files(config: str | Mapping[str, str]) -> Mapping[str, str]:
    """Return the texts of a configuration by file name. A single text is a YAML file."""
    return {"cronstable.yaml": config} if isinstance(config, str) else config


def load_texts(
    config: str | Mapping[str, str], plugins: Plugins, environ: Mapping[str, str], *, offline: bool = False
) -> LoadResult:
    """Write the configuration into a temporary directory, and load that. Findings have relative file names."""
    with TemporaryDirectory() as directory:
        for name, text in name_files(config).items():
            path = Path(directory, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        result = load(directory, plugins=plugins, environ=environ, hostname="node", now=LOADED_AT, offline=offline)
    findings = (structs.replace(each, file=os.path.relpath(each.file, directory)) for each in result.findings)
    return structs.replace(result, findings=tuple(findings))


def explain_missing(kind: str, name: str, installed: Iterable[str], plugins: Plugins) -> str:
    """Say what to do about a name that no usable plugin has."""
    lines = [
        f"There is no {kind} {name!r}, only {', '.join(installed)}.",
        "Correct the name in the harness, or install your plugin with `pip install -e .`",
    ]
    return "\n".join([*lines, *plugins.list_warnings()])
