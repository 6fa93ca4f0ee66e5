"""The API still gives the answers of the last release, and the commands still read them."""

import json
import re
from pathlib import Path

import pytest

from cronstable.testing.clock import run_virtual
from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.remote.client import NodeClient
from tests.compatibility.answers import play
from tests.compatibility.replay import list_releases
from tests.conftest import LAST_RELEASE

ADDED = ("word", "explanation", "short_explanation", "late_at", "late_text")
"""The fields that were added since the last release."""
CHANGED = {}
"""The present value of each field that has changed on purpose since the last release."""
VARYING = ("version", "run_id", "last_contact", "expiry", "identity")
"""The fields of which only the type must stay."""


@pytest.fixture(scope="module")
def recorded():
    (release,) = list_releases(LAST_RELEASE)
    return [*map(json.loads, (Path(__file__).parent / release / "answers.jsonl").read_text().splitlines())]


@pytest.fixture(scope="module")
def played():
    return run_virtual(play)


def flatten(value, place):
    """Yield the place and the value of each field."""
    if value and isinstance(value, dict | list):
        for key, below in value.items() if isinstance(value, dict) else enumerate(value):
            yield from flatten(below, f"{place} {key}")
    else:
        yield place, type(value) if place.endswith(VARYING) else re.sub(r"\b[0-9a-f]{16}\b", "ID", json.dumps(value))


def test_the_same_story_gets_the_same_answers(recorded, played):
    old, new = (
        dict(pair for each in answers for pair in flatten({each["status"]: each["body"]}, each["path"]))
        for answers in (recorded, played)
    )
    added = {place for place in new if place.startswith("/openapi") or {*place.split()} & {*ADDED}} - old.keys()
    assert {place: value for place, value in new.items() if place not in added} == old | CHANGED


def add_unknown(value):
    """Return an answer as a later release might send it."""
    return [*map(add_unknown, value)] if isinstance(value, list) else value | {"future": ["caf\udce9"]}


@pytest.fixture
def type_in(recorded, monkeypatch, capsys):
    """A function that runs a command against the recorded answers, and returns its output."""

    def exchange(self, method, path, *_, **__):
        wanted = (method, path.partition("?")[0])
        if wanted[1] == "/audit/to-repair" or "last=1" in path.split("&"):
            return 404, b"{}"  # The repair and the error line are not recorded, and an answer does without them.
        found = next(each for each in recorded if (each["method"], each["path"].partition("?")[0]) == wanted)
        return found["status"], json.dumps(add_unknown(found["body"])).encode()

    def type_in(line):
        run([*line.split(), "--url", "http://127.0.0.1:1"])
        return capsys.readouterr().out

    monkeypatch.setattr(NodeClient, "_exchange", exchange)
    return type_in


COMMANDS = {
    "status": "1 retrying, 1 running, 1 waiting",
    "list": "retrying on a",
    "runs": "REGION=us",
    "runs fails": "1 run, 0% ok",
    "audit": "cronstable rerun fails --scheduled-at 2027-01-15T09:00:00+01:00",
    "health": "ready",
    "pressure": "2027-01-15T08:00:00Z",
    "duplicates": "fails, child",
    "suggest": "* * *",
    "run works": "started works, run",
    "pause rests": "paused rests until 2027-01-15 08:59:59 UTC",
    "resume --all": "resumed 1 job;",
    "cancel waits": "1 waiting attempt on a",
    "rerun fails --dry-run": "would rerun 2 occurrences",
    "dismiss fails --from 2027-01-15 --to 2027-01-15 --reason checked": "dismissed 1 occurrence of fails",
    "drain": "drained a, which still has 1 run",
}
REWORDING = {
    "why fails": "fails failed at 2027-01-15 08:00 UTC: exit 3.",
    "why waits": "waits is waiting",
    "next fails": "2027-01-15T09:00:00Z",
    "logs fails --grep caf": "1: caf",
}
"""The commands whose ``--json`` is not the whole answer."""


@pytest.mark.parametrize(("line", "text"), (COMMANDS | REWORDING).items())
def test_a_command_reads_the_answers_of_the_release(type_in, line, text):
    assert text in type_in(line)


@pytest.mark.parametrize("line", COMMANDS)
def test_json_keeps_an_unknown_field(type_in, line):
    assert r'"future": ["caf\udce9"]' in json.dumps(json.loads(type_in(f"{line} --json")))
