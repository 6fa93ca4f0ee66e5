"""The secrets of a run outside a daemon."""

from cronstable_daemon.engine.runs.masking import SecretReader


def make_secrets(clock, threads):
    """Return secrets without a configuration. A run reads its files with its first output."""
    return SecretReader(list_sources=tuple, environ={}, threads=threads, start=lambda work: None, clock=clock)


def delete_after_load(fleet, file):
    """Delete a secret's file between the validation and the daemon's start, so that the daemon never reads it."""
    load, content = fleet.load, file.read_bytes()

    def load_and_delete(hostname):
        file.write_bytes(content)
        result = load(hostname)
        file.unlink()
        return result

    fleet.load = load_and_delete
