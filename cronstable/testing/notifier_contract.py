"""The contract suite for a ``Notifier``. Return a ``NotifierHarness`` from the fixture ``harness``."""

import io
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, redirect_stderr, redirect_stdout
from dataclasses import replace

import anyio

from cronstable.api import ClosesIncidents, HasReceivers, Message, NotDelivered, Report, template_variables
from cronstable.messages.notifier_calls import describe_error
from cronstable.model.redaction import find_secret_sources
from cronstable.plugin.bugs import describe_bug
from cronstable.testing._messages import EVALUATED, list_events, list_hostile
from cronstable.testing._receiver import SECRET, Mode, Receiver, Status, has_secret, serve_http
from cronstable.testing._sender import JOB_SECRET, Attempt, Sender, open_sender
from cronstable.testing.kit import AsyncContractKit

_PROMPT_MODES = (Mode.ACCEPTING, Mode.DROPPING, Mode.REFUSING, Mode.BUSY)
_STATUSES = (
    Status(500, is_temporary=True),
    Status(502, is_temporary=True),
    Status(504, is_temporary=True),
    Status(400, is_temporary=False),
    Status(404, is_temporary=False),
    Status(401, is_temporary=None),  # A new login may help.
    Status(301, is_temporary=None),
    Status(302, is_temporary=None),
    Status(307, is_temporary=None),
    Status(308, is_temporary=None),
    # These come last, and so does their test, because a whole process may remember a rate limit.
    Status(429, is_temporary=True, retry_after="1"),
    Status(429, is_temporary=True),
)


class NotifierHarness:
    """The ``name`` of an installed notifier, and the YAML text of its ``section``. Write ``${SECRET}`` for each secret.

    The kit's HTTP server gets each request of ``host.http``, whatever the URL. A notifier with its own HTTP client
    needs the address ``http://${RECEIVER}`` in its section. For another protocol, see ``receive``.
    ``answer``: the status and the body with which that server accepts a request.
    ``ignores``: the events that the notifier leaves out on purpose, such as ``onSuccess`` or ``leader_change``.
    ``send`` must return for them without an error. The tests of failures send the first event that is not among them.
    ``has_statuses``: False if the receiver, such as a file or a command, cannot say whether a failure is temporary.
    ``sends_secret``: False if the receiver never sees the secret, as when the notifier only signs with it.
    """

    def __init__(
        self,
        name: str,
        section: str,
        *,
        answer: tuple[int, bytes] = (200, b"{}"),
        ignores: Collection[str] = (),
        has_statuses: bool = True,
        sends_secret: bool = True,
    ) -> None:
        self._name = name
        self._section = section
        self._answer = answer
        self._ignores = ignores
        self._has_statuses = has_statuses
        self._sends_secret = sends_secret
        self._receiver = Receiver()

    def receive(self, text: str) -> int:
        """Call this with each message that reaches your own test server, or your stand-in for a client library.

        Then act as the result says: accept the message at 200, defer it at 503, and refuse it at 403. Drop the
        connection if the call raises ``ConnectionError``. It blocks to simulate a slow receiver, so an async stand-in
        must call it through ``asyncio.to_thread``.
        """
        return self._receiver.receive(text)


@asynccontextmanager
async def _open(harness: NotifierHarness) -> AsyncIterator[Sender]:
    harness._receiver.reset()  # A module may give one harness to all its tests.
    with serve_http(harness._receiver, harness._answer) as address:
        async with open_sender(harness._name, harness._section, harness._receiver, address, harness._ignores) as sender:
            yield sender


async def _deliver(harness: NotifierHarness, sender: Sender, what: str, message: Message, remedy: str) -> str:
    """Send a message that the receiver accepts, and return what has arrived. ``remedy`` is for an exception."""
    attempt = await sender.send(message)
    if attempt.error is not None:
        raise AssertionError(f"send raised {describe_bug(attempt.error)} for {what}. {remedy}") from attempt.error
    assert not sender.receiver.flaws, f"For {what}, {sender.receiver.flaws[0]}."
    for answer in attempt.answers:
        assert isinstance(answer, str | None), f"send returned {answer!r:.200}. Return a short text, or None."
    event = template_variables(message)["event"]
    assert sender.receiver.texts or event in harness._ignores, (
        f"send returned, but {what} has not reached the kit's receiver. Return only after the delivery. "
        "Send a message that equals an earlier one too, because the host decides about repeats. "
        f"If the notifier leaves this event out on purpose, add {event!r} to the harness's `ignores`."
    )
    return "\n".join(sender.receiver.texts)


async def _deliver_first(harness: NotifierHarness, sender: Sender) -> None:
    """Send an ordinary message, so that a wrong harness is not taken for a fault of the notifier."""
    remedy = (
        "If the notifier expects another response, set the harness's `answer`. "
        "If it has its own HTTP client, give it the address http://${RECEIVER}."
    )
    await _deliver(harness, sender, "an ordinary message", sender.ordinary, remedy)


async def _deliver_again(harness: NotifierHarness, sender: Sender) -> None:
    remedy = "The host goes on using the notifier, so discard a connection whose call has failed or was cancelled."
    await _deliver(harness, sender, "the second try of a message", sender.ordinary, remedy)


def _check_failure(harness: NotifierHarness, attempt: Attempt, mode: Mode | Status) -> None:
    """Check that the notifier raised, and that the host will retry only if that can help."""
    error = attempt.error
    is_temporary = mode.is_temporary if isinstance(mode, Status) else mode is not Mode.REFUSING
    when = f"When the receiver {mode.value},"
    remedy = f"Raise NotDelivered(reason, retry={bool(is_temporary)})."
    if mode not in (Mode.DROPPING, Mode.SILENT):
        remedy += " For an HTTP response, check_delivery does that."
    if isinstance(mode, Status) and mode.is_redirect:
        remedy += " Follow no redirect with a client of your own, which may drop the body."
    assert error is not None, f"{when} send returns, so the lost message counts as delivered. {remedy}"
    if not isinstance(error, NotDelivered | OSError):
        bug = describe_bug(error)
        raise AssertionError(f"{when} send raises {bug}. The host does not log its text. {remedy}") from error
    is_retried = isinstance(error, OSError) or error.retry
    if harness._has_statuses and is_temporary is not None:
        effect = "retries in vain" if is_retried else "does not retry"
        assert is_retried == is_temporary, f"{when} send raises {error!r:.200}, so the host {effect}. {remedy}"
    if isinstance(mode, Status) and mode.retry_after and isinstance(error, NotDelivered):
        # A notifier may wait longer than asked, but a second in milliseconds is more than that.
        assert (error.after or 0) < 1000, f"{when} send asks to wait for {error.after} s. Pass `after` in seconds."


def _check_secrets(sender: Sender, attempt: Attempt) -> None:
    error = "" if attempt.error is None else describe_error(attempt.error).summary
    if SECRET in str(list(find_secret_sources(sender.job.options.raw))):
        error = error.partition("\n")[0]  # The later lines may quote the receiver. The host masks this secret in them.
    places = {"the error": error, "a result": str(attempt.answers), "the log": sender.log.getvalue()}
    for place, text in places.items():
        for line in text.splitlines():
            assert SECRET not in line, (
                f"The secret is in {place}: {line.replace(SECRET, '${SECRET}'):.300}\n"
                "Name only the server and the status, and not the URL, the settings or the body of a response."
            )


class NotifierContract(AsyncContractKit, suite=True):
    """The tests that every notifier must pass. They use real threads, processes and loopback connections."""

    async def test_every_event_is_delivered(self, harness: NotifierHarness) -> None:
        """A section can stand under each hook of a job, under ``alert`` and under ``notify``."""
        remedy = "Only a Report has a job, and many fields can be None. template_variables(message) handles each kind."
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            for what, message in list_events(sender.job).items():
                arrived = await _deliver(harness, sender, what, message, remedy)
                if arrived and isinstance(message, Report):
                    assert sender.job.name in arrived, f"The message for {what} lacks the job's name. Add the name."

    async def test_hostile_text_is_delivered_as_text(self, harness: NotifierHarness) -> None:
        """A job's output and the cause of a failure can hold any text."""
        remedy = (
            'Encode with errors="replace", send the bounded `short_message` of template_variables, '
            "and keep such text out of headers, URLs, commands and format strings."
        )
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            for what, message in list_hostile(sender.job).items():
                arrived = await _deliver(harness, sender, what, message, remedy)
                assert EVALUATED not in arrived, (
                    f"The text of {what} was evaluated. Pass it as a variable, and not inside a template or a command."
                )

    async def test_the_environment_of_a_job_is_not_sent(self, harness: NotifierHarness) -> None:
        """The host masks a job's output, but not its definition."""
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            assert JOB_SECRET not in "".join(sender.receiver.texts), (
                "A password of the job has reached the receiver. Send chosen fields, without `environment` or options."
            )

    async def test_no_secret_is_in_an_error_a_result_or_the_log(self, harness: NotifierHarness) -> None:
        """More people can read the log and ``cronstable status`` than the configuration."""
        async with _open(harness) as sender:
            section = sender.job.options.raw["onFailure"]
            if list(find_secret_sources(section)):
                assert SECRET in str(section), 'Write the secret in the harness\'s section as {value: "${SECRET}"}.'
            for mode in _PROMPT_MODES:
                _check_secrets(sender, await sender.send(sender.ordinary, mode))

    async def test_the_secret_is_not_printed(self, harness: NotifierHarness) -> None:
        """The daemon's standard output and standard error go to its log."""
        with redirect_stdout(io.StringIO()) as printed, redirect_stderr(printed):
            async with _open(harness) as sender:
                for mode in _PROMPT_MODES:
                    await sender.send(sender.ordinary, mode)
        for line in printed.getvalue().splitlines():
            assert not has_secret(line), (
                f"The secret is in the daemon's output: {line.replace(SECRET, '${SECRET}'):.300}\nRemove the `print`."
            )

    async def test_the_secret_reaches_the_receiver(self, harness: NotifierHarness) -> None:
        """The kit's receiver accepts a message without credentials, but a real one does not."""
        if harness._sends_secret and "${SECRET}" in harness._section:
            async with _open(harness) as sender:
                await _deliver_first(harness, sender)
                assert any(map(has_secret, sender.receiver.texts)), (
                    "The secret has not reached the receiver. Send the result of `await secret.reveal(host)`, and "
                    "check the `f` of an f-string. Your own test server must include the credentials in its call of "
                    "`receive`. If the notifier only signs with the secret, give the harness `sends_secret=False`."
                )

    async def test_the_schema_requires_no_key(self, harness: NotifierHarness) -> None:
        """The host checks a job's section against the schema before it adds the keys of ``defaults``."""
        async with _open(harness) as sender:
            required = (sender.backend.schema or {}).get("required")
            assert not required, (
                f"The schema requires {required}, so a job cannot override only one key of `defaults`. "
                "Remove `required`, and raise InvalidSettings in `parse`, which receives the merged section."
            )

    async def test_a_temporary_failure_can_be_retried(self, harness: NotifierHarness) -> None:
        """The host sends a message again only after ``OSError`` or ``NotDelivered(retry=True)``."""
        async with _open(harness) as sender:
            _check_failure(harness, await sender.send(sender.ordinary, Mode.BUSY), Mode.BUSY)
            await _deliver_again(harness, sender)

    async def test_a_lost_answer_is_left_to_the_host(self, harness: NotifierHarness) -> None:
        """The receiver may or may not have the message, and the host decides when to send it again."""
        async with _open(harness) as sender:
            _check_failure(harness, await sender.send(sender.ordinary, Mode.DROPPING), Mode.DROPPING)
            copies = sender.receiver.count_copies()
            await _deliver_again(harness, sender)
            assert copies <= max(1, sender.receiver.count_copies()), (
                f"When the answer is lost, one send posts the message {copies} times, and so does each retry of the "
                "host. Try only once, and switch off the retries of your client."
            )

    async def test_a_refusal_is_told_and_not_retried(self, harness: NotifierHarness) -> None:
        """The operator must learn of a wrong token, and a retry would only delay the next messages."""
        async with _open(harness) as sender:
            _check_failure(harness, await sender.send(sender.ordinary, Mode.REFUSING), Mode.REFUSING)

    async def test_a_slow_receiver_does_not_block_the_daemon(self, harness: NotifierHarness) -> None:
        """The event loop that runs ``send`` also starts the jobs and renews the lease."""
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            async with sender.send_into_silence() as attempt:
                is_waiting = not (attempt.has_ended or sender.receiver.has_waited_in_vain)
                sender.receiver.released.set()
            assert is_waiting, (
                "send has blocked the event loop, or has not waited for the answer. "
                "Await host.http.request, or await host.threads.run for a blocking call."
            )

    async def test_a_timeout_can_be_retried(self, harness: NotifierHarness) -> None:
        """The calls of ``host.http`` and ``host.threads`` raise ``TimeoutError`` if the receiver is silent."""
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            async with sender.send_into_silence() as attempt:
                timeout = max(sender.calls.pending.values(), default=0)
                for scope in sender.calls.pending:
                    scope.cancel()
                # The kit cannot shorten the timeout of the notifier's own client, which loses its connection instead.
                sender.receiver.released.set()
            assert timeout <= sender.time_limit, (
                f"send waits for {timeout:g} s, but the host cancels it after {sender.time_limit:g} s. "
                "Lower the timeout, or set `longest_send` on the notifier."
            )
            _check_failure(harness, attempt, Mode.SILENT)
            _check_secrets(sender, attempt)

    async def test_a_send_can_be_cancelled(self, harness: NotifierHarness) -> None:
        """The host cancels ``send`` at its time limit and when the daemon stops."""
        async with _open(harness) as sender:
            await _deliver_first(harness, sender)
            async with sender.send_into_silence() as attempt:
                attempt.scope.cancel()
            remedy = "Neither shield the call nor catch BaseException, and use host.threads.run for a blocking call."
            assert not sender.receiver.has_waited_in_vain, f"send has gone on after it was cancelled. {remedy}"
            assert attempt.scope.cancelled_caught, f"send has not passed its cancellation on. {remedy}"
            await _deliver_again(harness, sender)

    async def test_receivers_have_stable_ids(self, harness: NotifierHarness) -> None:
        """This applies with ``HasReceivers``. The host keeps a queue for each ID, and may create the notifier anew."""
        async with _open(harness) as sender:
            first, second = sender.notifier, await sender.make()
            if isinstance(first, HasReceivers) and isinstance(second, HasReceivers):
                with anyio.fail_after(sender.time_limit):
                    ids, later = await first.list_receivers(), await second.list_receivers()
                assert sorted(ids) == sorted(set(later)), (
                    f"list_receivers returned {ids} and then {later}. Return one digest for each distinct address."
                )

    async def test_an_incident_that_is_not_open_can_be_closed(self, harness: NotifierHarness) -> None:
        """This applies with ``ClosesIncidents``. After a restart, the host does not know which incidents are open."""
        async with _open(harness) as sender:
            notifier = sender.notifier
            assert sender.backend.closes_incidents == isinstance(notifier, ClosesIncidents), (
                "Set `closes_incidents` if, and only if, the notifier has list_receivers, send_to and close_incident."
            )
            if isinstance(notifier, ClosesIncidents):
                try:
                    with anyio.fail_after(sender.time_limit):
                        for receiver in await notifier.list_receivers():
                            await notifier.close_incident(receiver, list_events(sender.job)["onSuccess"])
                except Exception as error:
                    remedy = "Derive the incident's key from the job's name, and do not remember it"
                    raise AssertionError(f"close_incident raised {describe_bug(error)}. {remedy}.") from error

    async def test_each_class_of_http_status_is_judged(self, harness: NotifierHarness) -> None:
        """Only 2xx is a delivery. ``host.http`` follows no redirect. This applies with the kit's HTTP server."""
        async with _open(harness) as first:
            await _deliver_first(harness, first)
            if not first.receiver.requests:
                return
            # Without statuses, the client is the harness's, such as its command. Some services accept with a redirect.
            judges_redirects = harness._has_statuses and harness._answer[0] < 300
            for status in _STATUSES:
                if status.is_redirect and not judges_redirects:
                    continue
                # A notifier may rightly remember an answer, such as a wrong token.
                sender = replace(first, notifier=await first.make())
                attempt = await sender.send(sender.ordinary, status)
                if not sender.receiver.has_followed_redirect():
                    _check_failure(harness, attempt, status)
                _check_secrets(sender, attempt)
