"""Runs a command without a daemon around it."""

from cronstable_daemon.engine.runs.command_run import CommandRun


async def run_command(request, tools, *, on_started=lambda run: None, permit=lambda: None):
    return await CommandRun(request, tools).execute(on_started, permit)
