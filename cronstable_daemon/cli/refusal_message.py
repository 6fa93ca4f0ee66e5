"""Sends one message about a refused start, through the first reporters of the configuration that deliver it."""

import logging
import os
import re
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import anyio

from cronstable.config.document import parse
from cronstable.config.file_parts import has_syntax_error, keep_blocks
from cronstable.config.files import Reader, Source
from cronstable.config.model import Config
from cronstable.config.shares import load_in_time
from cronstable.model.clock import Seconds
from cronstable.model.config_faults import BEGINNINGS, ReloadCause, shorten_errors
from cronstable.model.redaction import find_secret_sources
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.descriptors import Section
from cronstable.plugin.hints import SHARED_DEFAULTS
from cronstable.plugin.manager import Plugins
from cronstable.system.clock import SystemClock
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.cli.alert_test.destinations import Destination
from cronstable_daemon.cli.alert_test.idle_host import IdleHost
from cronstable_daemon.cli.alert_test.sending import send_message
from cronstable_daemon.cli.loading import load_now
from cronstable_daemon.cli.refusal_record import RefusalRecord
from cronstable_daemon.engine.runs.masking import SecretReader

DESTINATION_TIMEOUT: Final[Seconds] = 20.0
TOTAL_TIMEOUT: Final[Seconds] = 60.0
"""By default, systemd waits 90 s for a start."""
_SHARED_ALERT: Final = re.compile(
    rf"(?m)^{SHARED_DEFAULTS}:.*\n(?:(?:[ \t#].*)?\n)*?"
    r"(?P<alert>(?P<indent> +)alert:.*\n(?:(?:(?P=indent) .*| *#.*)?\n)*+)"
)
"""Matches ``sharedDefaults`` up to its ``alert``, and the lines that are indented below that key."""


class _SalvagingReader(Reader):
    """Presents the top-level keys that are valid YAML, even if their file is not. Of the others, it keeps ``alert``."""

    def read_text(self, path: str) -> str:
        return super().read_text(path) if os.path.isfile(path) else ""  # A pipe cannot be read again.

    def parse_text(self, path: str, text: str) -> Source:
        source = super().parse_text(path, text)
        if not has_syntax_error(source.document):
            return source

        def is_valid(block: str) -> bool:
            return not has_syntax_error(parse(path, block))

        salvaged = keep_blocks(text, is_valid)
        shared = _SHARED_ALERT.search(text)
        if shared is not None and _SHARED_ALERT.search(salvaged) is None:
            block = f"\n{SHARED_DEFAULTS}:\n{shared['alert']}"
            salvaged += block if is_valid(block) else ""
        return super().parse_text(path, salvaged)


def tell_of_refusal(path: str, errors: str, plugins: Plugins, log: logging.Logger) -> None:
    """Send ``errors`` as a ``reload_failure``, unless an earlier try to start has sent them."""
    record, now = RefusalRecord.locate(os.environ, path), SystemClock().now().wall
    if not record.is_due(errors, now):
        return
    read = partial(load_now, path, plugins, make_reader=_SalvagingReader, keep_going=True)
    choices = [_list_destinations(block, plugins) for block in load_in_time(read, ShareReads()).reporters]
    if not any(choices):
        return
    hostname = socket.gethostname()
    detail = BEGINNINGS[ReloadCause.NOT_STARTED] + shorten_errors(errors)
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
