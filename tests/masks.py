"""The secrets of a run outside a daemon."""

from cronstable.engine.runs.masking import Secrets


def make_secrets(clock, threads):
    """Return secrets without a configuration. A run reads its files with its first output."""
    return Secrets(list_sources=tuple, environ={}, threads=threads, start=lambda work: None, clock=clock)
