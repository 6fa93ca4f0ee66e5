"""Replays ``tests/cases/lease/*.txt`` through the lease state machine. The replay must reproduce each file exactly.

Input lines start with a boot time in seconds. ``->`` lines are the expected commands, and ``==`` lines the node's
resulting status. The wall clock equals the boot time until a line such as ``wall +3600`` steps it. Files named
``RULE.CASE.txt`` test a rule of cronstable/election/README.md.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from cronstable.election.rules.lease import get_leader_name, is_available, is_leader, is_quorate, step
from cronstable.election.rules.lease_state import (
    Acquire,
    Answered,
    Command,
    DriverIdle,
    Event,
    Finished,
    Gained,
    LeaseState,
    LeaseTiming,
    Lost,
    Note,
    Observe,
    Quorum,
    Release,
    Renew,
    RequestFailed,
    Resign,
    Stop,
    Tick,
    WaitUntil,
    WatchCancelled,
)
from cronstable.model.clock import Instant
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Observation, Seen, Unreadable, Vacant
from tests.case_files import CASES

SCENARIOS = sorted((CASES / "lease").glob("*.txt"))


@dataclass
class ScenarioRunner:
    """Feeds input lines to one state machine and returns the output lines."""

    state: LeaseState
    wall: float = 0.0
    tokens: Iterator[int] = field(default_factory=itertools.count)

    def run_line(self, text: str) -> list[str]:
        words = text.split()
        if words[0] == "wall":
            self.wall += float(words[1])
            return []
        boot = float(words[0])
        event = self.parse_event(words[1], words[2:])
        self.state, commands = step(self.state, event, Instant(boot + self.wall, boot))
        return [*(f"    -> {format_command(command)}" for command in commands), f"    == {self.format_status(boot)}"]

    def parse_event(self, name: str, words: list[str]) -> Event:
        options = dict(word.split("=", 1) for word in words if "=" in word)
        match name:
            case "ready":
                return DriverIdle(words[0], f"token{next(self.tokens)}", float(options.get("jitter", 0)))
            case "fail":
                return RequestFailed(" ".join(words))
            case "cut":
                return WatchCancelled()
            case "tick":
                return Tick()
            case "stop":
                return Stop()
            case "resign":
                return Resign(float(words[0]))
            case "done":
                return Answered(None)
            case _:
                return Answered(self.parse_observation(name, words, options))

    def parse_observation(self, name: str, words: list[str], options: dict[str, str]) -> Observation:
        ttl = float(options.get("ttl", 15))
        fence = int(options["fence"]) if "fence" in options else None
        expires = float(options["expires"]) if "expires" in options else None
        match name:
            case "vacant":
                return Vacant(fence)
            case "unreadable":
                return Unreadable("garbage")
            case "seen":
                holder = self.state.me if words[0] == "me" else Holder(words[0], f"token-of-{words[0]}")
                nonce = options["nonce"]
                return Seen(LeaseRecord(holder, fence or 0, nonce, ttl, expires, mark=nonce))
            case "held":
                in_flight = self.state.in_flight
                assert in_flight is not None, "held needs a request in flight"
                assert isinstance(in_flight.request, Acquire | Renew), "held answers acquire and renew"
                known = (
                    in_flight.request.grant.fence if isinstance(in_flight.request, Renew) and fence is None else fence
                )
                return Held(Grant(self.state.me, known or 0, options.get("nonce", in_flight.request.nonce), ttl))
            case _:
                raise ValueError(f"unknown event {name}")

    def format_status(self, boot: float) -> str:
        state = self.state
        words = ["LEADER" if is_leader(state, boot) else "holds the term" if state.grant is not None else "not leader"]
        words.append("quorate" if is_quorate(state, boot) else "cut off")
        words.append("available" if is_available(state, boot) else "unavailable")
        words.append(f"leader {get_leader_name(state, boot)}")
        return ", ".join(words)


def format_command(command: Command) -> str:
    match command:
        case Acquire(me, ttl, nonce, over, by):
            return f"acquire {nonce} as {me} ttl={ttl:g}{f' over {over.record.nonce}' if over else ''} by {by:.2f}"
        case Renew(grant, nonce, by):
            return f"renew {nonce} fence={grant.fence} tried={','.join(grant.tried) or '-'} by {by:.2f}"
        case Observe(by, cut):
            return f"observe by {by:.2f}{f' cut {cut:.2f}' if cut is not None else ''}"
        case Release(grant, by):
            return f"release fence={grant.fence} by {by:.2f}"
        case WaitUntil(until):
            return f"wait until {until:.2f}"
        case Finished():
            return "finished"
        case Gained(fence, deadline):
            return f"GAINED fence={fence} until {deadline:.2f}"
        case Lost(reason):
            return f"LOST: {reason}"
        case Quorum(quorate):
            return "contact" if quorate else "NO CONTACT"
        case Note(_, level, text):
            return f"{level}: {text}"


def replay(text: str) -> str:
    """Return the scenario with its output lines regenerated from its input lines."""
    output: list[str] = []
    settings: dict[str, str] = {}
    runner: ScenarioRunner | None = None
    for line in text.splitlines():
        if line.startswith("    "):
            continue
        output.append(line)
        if not line or line.startswith("#"):
            continue
        if line.startswith("node "):
            settings = dict(word.split("=") for word in line.split()[2:])
            timing = LeaseTiming.for_ttl(float(settings["ttl"]))
            runner = ScenarioRunner(LeaseState(Holder(line.split()[1], "first-token"), timing))
            continue
        assert runner is not None, "a scenario begins with: node NAME ttl=SECONDS"
        output += runner.run_line(line)
    return "\n".join(output) + "\n"


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda path: path.stem)
def test_lease_scenario_produces_the_expected_output(scenario: Path) -> None:
    text = scenario.read_text()
    assert replay(text) == text


def test_scenario_files_are_found() -> None:
    assert len(SCENARIOS) >= 10
