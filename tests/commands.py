"""Runs a command without a daemon around it."""

from cronstable_daemon.engine.runs import command


async def run_command(request, tools, *, on_started=lambda run: None, permit=lambda: None):
    return await command.run_command(request, tools, on_started, permit)
