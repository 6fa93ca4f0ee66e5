"""Loads the configuration for a command that cannot go on without it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from cronstable.config import Config


def require_config(path: str) -> Config:
    """Load the configuration at ``path``, or fail the command with its findings."""
    # Imported here, so that a command that is given no configuration does not load YAML and the schema.
    from cronstable.cli.loading import load_once
    from cronstable.config import format_findings

    result = load_once(path)
    if result.config is None:
        raise click.ClickException(f"{path} cannot be used:\n{format_findings(result.findings, 'text')}")
    return result.config
