"""Says why the daemon does not start."""

import sys
lazy import logging

lazy from cronstable_daemon.lifecycle.json_log import format_json_message


def print_refusal(text: str, *, as_json: bool) -> None:
    """Print the reason on stderr. No log level and no ``logging`` section can hide it."""
    if not as_json:
        print(f"cronstable: {text}", file=sys.stderr)
        return

    print(format_json_message(text, logging.ERROR), file=sys.stderr)
