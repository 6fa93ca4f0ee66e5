"""Loads the configuration and validates it against a schema composed from the installed plugins.

Start at ``loader.py``. Validation imports no event loop, HTTP library or terminal library, so that it starts quickly.
"""

from cronstable.config.format import format_findings
from cronstable.config.loader import load
from cronstable.config.model import ClusterConfig, Config, LoadResult
from cronstable.config.schema import compose_schema

__all__ = ["ClusterConfig", "Config", "LoadResult", "compose_schema", "format_findings", "load"]
