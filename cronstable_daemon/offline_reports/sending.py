"""Sends the sample of one destination, once and without retries, and ends the incident that it may have opened."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import cast

import anyio
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.bound_secrets import prepare_to_send
from cronstable.config.report_sections import ADDRESS_KEYS, parse_to_send
from cronstable.messages.notifier_calls import CREATE_TIMEOUT, SEND_TIMEOUT, TIMEOUT_MARGIN, describe_error
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import ClosesIncidents, HasReceivers, HasSendTimeout, Message, Notifier
from cronstable.plugin.errors import NotDelivered, PluginError
from cronstable.plugin.manager import load_factory
from cronstable.system.secret import SecretSource
from cronstable_daemon.engine.reporting.audiences import Audience
from cronstable_daemon.engine.reporting.group_window import takes_groups
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.offline_reports.destinations import Destination, SampleBuilder


class SampleResult(Struct, frozen=True):
    """The answer to one message. ``step`` is ``sample``, ``group``, or ``recovery`` for the end of the incident."""

    step: str
    ok: bool
    answer: str


async def send_sample(
    destination: Destination, samples: SampleBuilder, host: Host, secrets: SecretReader
) -> AsyncIterator[SampleResult]:
    """Yield the masked answers of each receiver of a destination."""
    sample, end = samples.build(destination)
    async for result in _send_to_all(destination, sample, samples.build_group(destination), end, host, closes=True):
        yield replace(result, answer=await secrets.mask_answer(sample, result.answer))


async def send_message(destination: Destination, message: Message, host: Host) -> AsyncIterator[SampleResult]:
    """Yield each receiver's answer to a real message, whose incident stays open. The answers are not masked."""
    async for result in _send_to_all(destination, message, None, None, host, closes=False):
        yield result


async def _send_to_all(
    destination: Destination, sample: Message, group: Message | None, end: Message | None, host: Host, *, closes: bool
) -> AsyncIterator[SampleResult]:
    try:
        notifier = await _create_notifier(destination, host)
        receivers = await _limit(notifier, notifier.list_receivers) if isinstance(notifier, HasReceivers) else [""]
    except Exception as error:  # noqa: BLE001 - the factory and its notifier come from a plugin
        yield SampleResult("sample", False, _describe_error(error))
        return
    for receiver in receivers:
        result, may_have_arrived = await _try("sample", notifier, partial(_send, notifier, receiver, sample))
        yield result
        if not (may_have_arrived and closes):
            continue
        if group is not None and result.ok:
            result, _ = await _try("group", notifier, partial(_send_group, destination, notifier, receiver, group))
            yield result
        if isinstance(notifier, ClosesIncidents):
            result, _ = await _try("recovery", notifier, partial(notifier.close_incident, receiver, sample), "")
        elif end is not None and destination.may_page:
            result, _ = await _try("recovery", notifier, partial(_send, notifier, receiver, end))
        else:
            continue
        if result.answer:
            yield result


async def _create_notifier(destination: Destination, host: Host) -> Notifier:
    for key in ADDRESS_KEYS:
        value = destination.section.get(key)
        address = SecretSource.of(value) if isinstance(value, Mapping) else None
        if address is not None and await address.reveal_optional(host) is None:
            raise NotDelivered(f"the reporter is off, because its `{key}` is empty or not set here")
    allowed = await prepare_to_send(destination.section, host)

    def create() -> Notifier:
        factory = load_factory(destination.provided.descriptor.factory, destination.provided)
        return cast(Notifier, factory(parse_to_send(destination.provided.descriptor, allowed), host))

    return await host.threads.run(create, timeout=CREATE_TIMEOUT, lane="notify")


async def _send(notifier: Notifier, receiver: str, message: Message) -> str | None:
    return await (notifier.send_to(receiver, message) if isinstance(notifier, HasReceivers) else notifier.send(message))


async def _send_group(destination: Destination, notifier: Notifier, receiver: str, group: Message) -> str | None:
    """Send the sample of a group, or say why this receiver gets none."""
    backend = destination.provided.descriptor
    if backend.list_variables is None or not await Audience.CHATS.includes(notifier, receiver):
        return "not sent, because this receiver gets one message for each job"
    if not takes_groups(backend, destination.parse()):
        variable = "$CRONSTABLE_MESSAGE" if destination.name == "shell" else "`message`"
        return f"not sent, because the text is for one job; to get groups, use {variable} and no variable of a job"
    return await _send(notifier, receiver, group)


async def _limit[T](notifier: Notifier, call: Callable[[], Awaitable[T]]) -> T:
    """Apply the timeout that the daemon applies."""
    timeout = notifier.longest_send + TIMEOUT_MARGIN if isinstance(notifier, HasSendTimeout) else SEND_TIMEOUT
    with anyio.move_on_after(timeout):
        return await call()
    raise NotDelivered(f"timed out after {timeout:g} s", retry=True)


async def _try(
    step: str, notifier: Notifier, send: Callable[[], Awaitable[object]], default: str = "delivered"
) -> tuple[SampleResult, bool]:
    """Return the result, and whether the message may have arrived. A lost answer does not rule that out."""
    try:
        answer = await _limit(notifier, send)
    except Exception as error:  # noqa: BLE001 - a notifier comes from a plugin
        is_in_doubt = (error.retry or error.partial) if isinstance(error, NotDelivered) else isinstance(error, OSError)
        return SampleResult(step, False, _describe_error(error)), is_in_doubt
    return SampleResult(step, True, answer if isinstance(answer, str) else default), True


def _describe_error(error: Exception) -> str:
    return str(error if isinstance(error, PluginError) else describe_error(error))
