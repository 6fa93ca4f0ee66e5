"""Sends one message about a refused start, through the first reporters of the configuration that deliver it."""

import logging
import os
import socket
from collections.abc import Mapping, Sequence
from functools import partial

import anyio

from cronstable.config.fault_reporters import DESTINATION_TIMEOUT, TOTAL_TIMEOUT
from cronstable.config.model import Config
from cronstable.model.config_faults import BEGINNINGS, ReloadCause, add_missing_files, shorten_errors
from cronstable.model.redaction import find_secret_sources
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.descriptors import Section
from cronstable.plugin.manager import Plugins
from cronstable.system.clock import SystemClock
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.loading.loaders import load_now
from cronstable_daemon.loading.salvage import SalvagingReader
from cronstable_daemon.loading.shares import load_in_time
from cronstable_daemon.offline_reports.destinations import Destination
from cronstable_daemon.offline_reports.idle_host import IdleHost
from cronstable_daemon.offline_reports.sending import send_message


def tell_of_refusal(path: str, errors: str, files: Sequence[str], plugins: Plugins, log: logging.Logger) -> None:
    """Send the ``errors`` of these ``files`` as a ``reload_failure``, unless an earlier try to start has sent them."""
    record, now = RefusalRecord.locate(os.environ, path), SystemClock().now().wall
    if not record.is_due(errors, now):
        return
    read = partial(load_now, path, plugins, make_reader=SalvagingReader, keep_going=True)
    choices = [_list_destinations(block, plugins) for block in load_in_time(read, ShareReads()).reporters]
    if not any(choices):
        return
    hostname = socket.gethostname()
    detail = BEGINNINGS[ReloadCause.NOT_STARTED] + add_missing_files(shorten_errors(errors), files)
    message = HealthChange("reload_failure", hostname, now, detail, hostname, cause=ReloadCause.NOT_STARTED)
    is_delivered = anyio.run(_send_to_first, choices, message, log)
    record.note_attempt(errors, now, is_delivered=is_delivered)


def _list_destinations(reporters: Section, plugins: Plugins) -> list[Destination]:
    found = []
    for name, section in reporters.items():
        if name in plugins.notifiers and isinstance(section, Mapping):
            found.append(Destination(plugins.notifiers[name], section))
    return [each for each in found if each.has_recipient()]


async def _send_to_first(choices: Sequence[Sequence[Destination]], message: HealthChange, log: logging.Logger) -> bool:
    """Send to all destinations of one choice after the other. Stop and return True once one has the message."""
    host = IdleHost(Config(jobs=(), cluster=None, sections={}, settings={}, logging=None, job_set_id=""))
    sources = list(find_secret_sources([each.section for choice in choices for each in choice]))
    secrets = SecretReader(
        list_sources=lambda: sources, environ=os.environ, threads=host.threads, start=lambda _: None, clock=host.clock
    )
    delivered = []

    async def send(destination: Destination) -> None:
        with anyio.move_on_after(DESTINATION_TIMEOUT) as limit:
            async for result in send_message(destination, message, host):
                if result.ok:
                    delivered.append(destination)
                    log.info("the refused start was reported through %s", destination.name)
                else:
                    answer = await secrets.mask_answer(message, result.answer)
                    log.error("the refused start could not be reported through %s: %s", destination.name, answer)
        if limit.cancelled_caught:
            log.error("the refused start could not be reported through %s in time", destination.name)

    with anyio.move_on_after(TOTAL_TIMEOUT):
        for choice in choices:
            async with anyio.create_task_group() as tasks:
                for destination in choice:
                    tasks.start_soon(send, destination)
            if delivered:
                break
    with anyio.move_on_after(5):
        await host.http.close()
    return bool(delivered)
