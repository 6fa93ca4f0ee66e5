"""Says why the daemon does not start."""

import sys


def print_refusal(text: str, *, as_json: bool) -> None:
    """Print the reason on stderr. No log level and no ``logging`` section can hide it."""
    if not as_json:
        print(f"cronstable: {text}", file=sys.stderr)
        return
    # Imported late, because every command imports this module.
    import logging

    from cronstable.daemon.json_log import format_json_message

    print(format_json_message(text, logging.ERROR), file=sys.stderr)
