"""The effect of each injected HTTP fault on the server and on the caller."""

import ssl
from collections.abc import Callable, Mapping
from types import MappingProxyType

import pytest

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import HttpResponse
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.http_faults import (
    STATUSES,
    WITHOUT_AN_ANSWER,
    Cut,
    FaultyHttp,
    HttpFault,
    HttpPlan,
    Late,
    Page,
    Refused,
    Reset,
    Silence,
    Status,
    Twice,
)


class Server:
    """A fake server that counts its requests."""

    def __init__(self) -> None:
        self.done = 0

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        self.done += 1
        return HttpResponse(200, {}, b"answer %d" % self.done)


def send(plan: HttpPlan, times: int = 1) -> tuple[list[HttpResponse | Exception], int, float]:
    """Send requests. Return their results, the number that reached the server, and the elapsed time."""

    async def main() -> tuple[list[HttpResponse | Exception], int, float]:
        clock, server = VirtualClock.of_loop(), Server()
        http = FaultyHttp(server, plan, clock)
        start, results = clock.now().boot, list[HttpResponse | Exception]()
        for _ in range(times):
            try:
                results.append(await http.request("POST", "https://store.example/v3/kv", timeout=5.0))
            except OSError as error:
                results.append(error)
        assert len(http.requests) == times
        return results, server.done, clock.now().boot - start

    return run_virtual(main)


def test_request_without_a_fault_is_forwarded() -> None:
    results, done, _ = send({("GET", 1): Refused(), ("POST", 2): Refused()}, times=2)
    assert (results[0], done) == (HttpResponse(200, {}, b"answer 1"), 1)
    assert isinstance(results[1], ConnectionRefusedError)


@pytest.mark.parametrize("status", STATUSES)
@pytest.mark.parametrize("committed", [True, False])
def test_status_replaces_the_response(status: int, committed: bool) -> None:
    results, done, _ = send({("POST", 1): Status(status, b"no", {"retry-after": "3"}, committed)})
    assert results == [HttpResponse(status, {"retry-after": "3"}, b"no")]
    assert done == committed


@pytest.mark.parametrize(
    ("fault", "error", "done", "took"),
    [
        (Refused(), ConnectionRefusedError, 0, 0),
        (Reset(), ConnectionResetError, 0, 0),
        (Reset(committed=True), ConnectionResetError, 1, 0),
        (Silence(), TimeoutError, 0, 5),
        (Silence(committed=True), TimeoutError, 1, 5),
        (Late(before=9.0), TimeoutError, 0, 5),
        (Late(before=2.0, after=9.0), TimeoutError, 1, 5),
    ],
)
def test_network_faults_raise_the_matching_os_error(
    fault: HttpFault, error: type[Exception], done: int, took: float
) -> None:
    results, acted, seconds = send({("POST", 1): fault})
    assert [type(result) for result in results] == [error]
    assert acted == done
    assert seconds == pytest.approx(took)


def test_delay_within_the_timeout_succeeds() -> None:
    results, _, seconds = send({("POST", 1): Late(before=1.0, after=2.0)})
    assert results == [HttpResponse(200, {}, b"answer 1")]
    assert seconds == pytest.approx(3)


def test_answers_can_be_repeated_cut_and_replaced() -> None:
    plan: HttpPlan = {("POST", 1): Twice(), ("POST", 2): Cut(after=3), ("POST", 3): Page()}
    results, done, _ = send(plan, times=3)
    assert [result.content[:6] for result in results if isinstance(result, HttpResponse)] == [
        b"answer",
        b"ans",
        b"<html>",
    ]
    assert done == 3


def test_callable_plan_can_select_by_url() -> None:
    def plan(method: str, url: str, number: int) -> HttpFault | None:
        return Refused() if url.endswith("/kv") and number > 1 else None

    results, done, _ = send(plan, times=2)
    assert isinstance(results[1], ConnectionRefusedError)
    assert done == 1


def test_without_an_answer_lists_each_fault_once() -> None:
    kinds: list[Callable[..., object]] = [type(fault) for fault in WITHOUT_AN_ANSWER]
    assert {Status, Refused, Reset, Silence, Cut, Page} == set(kinds)
    assert len(set(WITHOUT_AN_ANSWER[8:])) == len(WITHOUT_AN_ANSWER) - 8
