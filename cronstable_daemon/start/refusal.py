"""Says why the daemon does not start."""

import sys
lazy import logging

lazy from cronstable_daemon.lifecycle.json_log import JsonLog


def print_refusal(text: str, json_log: JsonLog | None) -> None:
    """Print the reason on stderr. No log level and no ``logging`` section can hide it."""
    if json_log is None:
        print(f"cronstable: {text}", file=sys.stderr)
        return

    print(json_log.format_notice(text, logging.ERROR), file=sys.stderr)
