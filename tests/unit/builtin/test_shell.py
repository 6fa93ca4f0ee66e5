"""The shell reporter's variables, settings and failure handling."""

from collections.abc import Awaitable, Callable, Mapping, Sequence

import pytest
from msgspec.structs import replace

from cronstable.messages.variables import template_variables
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.model.output import OUTPUT_TAIL
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, Report
from cronstable.plugin.contract.system import ProcessEnd
from cronstable.plugin.errors import InvalidSettings, NotDelivered
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.shell import build_environment, make, parse

MakeReport = Callable[..., Report]

REFERENCE = frozenset(
    {
        *(
            "FAIL_REASON",
            "FAILED",
            "JOB_NAME",
            "JOB_COMMAND",
            "JOB_SCHEDULE",
            "RETCODE",
            "HOST",
            "RUN_ID",
            "STARTED_AT",
        ),
        *("STDERR", "STDOUT", "STDERR_TRUNCATED", "STDOUT_TRUNCATED", "CPU_SECONDS", "MAX_RSS_BYTES"),
        *("SLA_CHECK", "SLA_THRESHOLD_SECONDS", "SLA_OBSERVED_SECONDS", "LAST_SUCCESS_AT"),
    }
)


class FakeProcesses:
    """A process runner that returns a fixed result."""

    def __init__(self, end: ProcessEnd) -> None:
        self.end = end
        self.calls: list[tuple[tuple[str, ...], dict[str, str], float]] = []

    async def run(self, argv: Sequence[str], *, env: Mapping[str, str] | None = None, timeout: Seconds) -> ProcessEnd:
        self.calls.append((tuple(argv), dict(env or {}), timeout))
        return self.end


def send(report: Report, end: ProcessEnd, **section: Json) -> FakeProcesses:
    programs = FakeProcesses(end)

    async def run() -> None:
        host = FakeHost(VirtualClock.of_loop(), processes=programs)
        await make(parse({"command": "tell", **section}), host).send(report)

    run_virtual(run)
    return programs


def test_a_command_gets_every_documented_variable(make_report: MakeReport) -> None:
    ((argv, env, timeout),) = send(make_report(stdout="out", stderr="a\0b"), ProcessEnd(0)).calls
    assert argv == ("/bin/sh", "-c", "tell")
    assert timeout == 60
    assert {f"CRONSTABLE_{name}" for name in REFERENCE} <= set(env)
    assert env["CRONSTABLE_FAILED"] == "1"
    assert env["CRONSTABLE_FAIL_REASON"] == "failsWhen=nonzeroReturn and retcode=3"
    assert env["CRONSTABLE_FAIL_TEXT"] == "exit 3"
    assert env["CRONSTABLE_RETCODE"] == "3"
    assert env["CRONSTABLE_STDOUT"] == "out"
    assert env["CRONSTABLE_STDERR"] == "a\ufffdb"
    assert env["CRONSTABLE_STARTED_AT"] == "2026-01-01T00:00:00+00:00"
    assert env["CRONSTABLE_CPU_SECONDS"] == ""


def test_a_success_sets_failed_to_0_and_long_output_is_truncated(make_report: MakeReport) -> None:
    ((_, env, _),) = send(make_report("onSuccess", stdout="x" * (OUTPUT_TAIL + 1)), ProcessEnd(0)).calls
    assert (env["CRONSTABLE_FAILED"], env["CRONSTABLE_RETCODE"], env["CRONSTABLE_FAIL_REASON"]) == ("0", "0", "")
    assert (env["CRONSTABLE_STDOUT_TRUNCATED"], env["CRONSTABLE_STDERR_TRUNCATED"]) == ("1", "0")
    assert len(env["CRONSTABLE_STDOUT"]) < OUTPUT_TAIL + 100


def test_an_event_of_the_cluster_reads_like_a_failure_of_the_node() -> None:
    env = build_environment(template_variables(LeaderChange("node-a", False, "node-b", 0.0, "", "host-1")))
    assert env["CRONSTABLE_EVENT"] == "leader_change"
    assert (env["CRONSTABLE_JOB_NAME"], env["CRONSTABLE_HOST"]) == ("node-a", "host-1")
    assert env["CRONSTABLE_FAIL_REASON"] == "Node node-a is no longer the leader; the leader is node-b."
    assert env["CRONSTABLE_RETCODE"] == ""


@pytest.mark.parametrize(
    ("end", "why"),
    [
        (ProcessEnd(1, output=b"no\n route"), "the command ended with 1\nno\n route"),
        (ProcessEnd(-15, timed_out=True), "the command was terminated after 2 s"),
        (ProcessEnd(None), "the command ended with None"),
    ],
)
def test_a_nonzero_exit_or_timeout_fails_without_retry(end: ProcessEnd, why: str, make_report: MakeReport) -> None:
    with pytest.raises(NotDelivered) as raised:
        send(make_report(), end, timeout=2)
    assert str(raised.value) == why
    assert not raised.value.retry


def test_the_exit_code_75_asks_for_a_retry(make_report: MakeReport) -> None:
    with pytest.raises(NotDelivered, match="ended with 75") as raised:
        send(make_report(), ProcessEnd(75))
    assert raised.value.retry


def test_a_command_that_cannot_be_started_is_a_failure(make_report: MakeReport, fake_host: FakeHost) -> None:
    notifier = make(parse({"command": ["/no/such/program"]}), fake_host)
    send_it: Callable[[], Awaitable[None]] = lambda: notifier.send(make_report())  # noqa: E731
    with pytest.raises(NotDelivered, match="/no/such/program"):
        run_virtual(send_it)


def test_a_list_runs_directly_and_the_shell_is_configurable() -> None:
    listed, shelled = parse({"command": ["logger", "a b"]}), parse({"command": "x", "shell": "/bin/bash"})
    assert listed is not None
    assert shelled is not None
    assert listed.argv == ("logger", "a b")
    assert shelled.argv == ("/bin/bash", "-c", "x")
    assert make(replace(listed, timeout=90.0), FakeHost(VirtualClock())).longest_send > 90


@pytest.mark.parametrize("command", [None, "", "  ", []])
def test_the_reporter_is_off_without_a_command(command: Json) -> None:
    assert parse({"command": command}) is None


def test_a_command_with_a_nul_is_refused() -> None:
    with pytest.raises(InvalidSettings, match="NUL"):
        parse({"command": "a\0b"})


@pytest.mark.parametrize(("event", "failed"), [("state_store_failure", "1"), ("state_store_recovery", "0")])
def test_the_end_of_a_nodes_problem_is_no_failure(event, failed) -> None:
    env = build_environment(template_variables(HealthChange(event, "node-a", 0.0, "{no space}", "host-1")))
    assert (env["CRONSTABLE_EVENT"], env["CRONSTABLE_FAILED"], env["CRONSTABLE_JOB_NAME"]) == (event, failed, "node-a")
    assert ("({no space})" in env["CRONSTABLE_FAIL_TEXT"]) == (failed == "1")
