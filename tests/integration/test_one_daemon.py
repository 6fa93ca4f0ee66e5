"""Tests signals, reloads and runs on one real daemon. It covers the exec, reload and signal cases."""

import contextlib
import http.client
import http.server
import json
import os
import signal
import socket
import threading
from pathlib import Path

import pytest
import yaml

from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration


def job(name, command, schedule="0 0 1 1 *", extra=""):
    return f"  - name: {name}\n    command: {json.dumps(command)}\n    schedule: '{schedule}'\n{extra}"


def find_pids(marker):
    """Return the pids whose command line contains ``marker``."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                if marker in (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace"):
                    found.append(int(entry.name))
    return found


def unique_sleep():
    """Return a sleep command that is unique to this test process."""
    return f"sleep 6{os.getpid():06d}"


def test_reboot_runs_once_and_not_again_on_reload(daemon):
    jobs = "jobs:\n" + job("boot", "echo up", "@reboot", "    captureStdout: true\n")
    daemon.start(jobs)
    daemon.wait_for_log("[boot stdout] up")
    daemon.reload(jobs + job("beat", "echo beat", "* * * * * * *", "    captureStdout: true\n"))
    daemon.wait_for_log("reloaded: job set")
    # After two beats, any run caused by the reload has started.
    daemon.wait_for_log("[beat stdout] beat", 2)
    assert daemon.read_log().count("[boot stdout] up") == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_stop_signal_lets_the_run_end_starts_nothing_more_and_exits_with_0(daemon, number, tmp_path):
    daemon.may_fork = False  # The interpreter's exit is tested too.
    gate, out = tmp_path / "gate", tmp_path / "out"
    wait_for_gate = f"while [ ! -e {gate} ]; do sleep 0.05; done; echo bye > {out}"
    daemon.start("jobs:\n" + job("long", wait_for_gate) + job("tick", "echo tick", "* * * * * * *"))
    assert daemon.request("POST", "/jobs/long/start")[0] == 200
    wait_until(lambda: daemon.fetch_job("long")["running"], 60, "the long run")
    daemon.send(number)
    daemon.wait_for_log("stopping: no new runs")
    assert daemon.process.poll() is None
    assert "stopping" in str(daemon.request("POST", "/jobs/tick/start")[1])
    gate.write_text("")
    assert daemon.exit_code() == 0
    assert out.read_text() == "bye\n"
    assert "Traceback" not in daemon.read_log()


def test_a_second_signal_ends_the_runs_and_leaves_no_orphan(daemon):
    sleeping = unique_sleep()
    daemon.start("jobs:\n" + job("long", f"{sleeping} & {sleeping} & wait"))
    daemon.request("POST", "/jobs/long/start")
    wait_until(lambda: len(find_pids(sleeping)) >= 2, 60, "the children")
    daemon.send(signal.SIGTERM)
    daemon.wait_for_log("stopping: no new runs")
    daemon.send(signal.SIGTERM)
    assert daemon.exit_code() == 0
    assert find_pids(sleeping) == []


def test_sighup_applies_an_edit_and_leaves_running_jobs_alone(daemon):
    sleeping = unique_sleep()
    long = job("long", sleeping, extra="    concurrencyPolicy: Forbid\n")
    daemon.start("jobs:\n" + long)
    daemon.request("POST", "/jobs/long/start")
    wait_until(lambda: daemon.fetch_job("long")["running"], 60, "the long run")
    pid = daemon.fetch_job("long")["pids"][0]
    daemon.reload("jobs:\n" + long + job("new", "true"))
    wait_until(lambda: daemon.request("GET", "/jobs/new")[0] == 200, 60, "the new job")
    assert daemon.fetch_job("long")["pids"] == [pid]
    refused = daemon.request("POST", "/jobs/long/start")
    assert refused[0] == 409
    assert "error" in refused[1]


def test_a_job_deleted_while_it_runs_finishes_and_is_never_scheduled_again(daemon, tmp_path):
    gate, out = tmp_path / "gate", tmp_path / "out"
    command = f"echo x >> {out}; while [ ! -e {gate} ]; do sleep 0.05; done; echo done >> {out}"
    daemon.start("jobs:\n" + job("gone", command, "* * * * * * *", "    concurrencyPolicy: Forbid\n"))
    wait_until(out.exists, 60, "the run")
    daemon.reload("jobs:\n" + job("other", "true"))
    wait_until(lambda: daemon.request("GET", "/jobs/gone")[0] == 404, 60, "the job to be gone")
    gate.write_text("")
    wait_until(lambda: "done" in out.read_text(), 60, "the run to finish")
    wait_until(lambda: daemon.read_log().count("Traceback") == 0 and not find_pids(str(gate)), 60, "the end of the run")
    assert out.read_text() == "x\ndone\n"


def test_a_changed_command_applies_to_the_next_run(daemon):
    daemon.start("jobs:\n" + job("tick", "echo old", "* * * * * * *", "    captureStdout: true\n"))
    daemon.wait_for_log("[tick stdout] old")
    daemon.reload("jobs:\n" + job("tick", "echo new", "* * * * * * *", "    captureStdout: true\n"))
    daemon.wait_for_log("[tick stdout] new")
    assert "[tick stdout] old" not in daemon.read_log().split("[tick stdout] new", 1)[1]


def test_an_edited_env_file_applies_to_the_next_run(daemon, tmp_path):
    env = tmp_path / "x.env"
    env.write_text("A=file\nB=file\n# c\n\nC=a=b\n")
    extra = f"    captureStdout: true\n    env_file: {env}\n    environment:\n      - key: A\n        value: job\n"
    daemon.start("jobs:\n" + job("tick", "echo $A $B $C", "* * * * * * *", extra))
    daemon.wait_for_log("[tick stdout] job file a=b")
    env.write_text("B=edited\n")
    daemon.wait_for_log("[tick stdout] job edited")


def test_a_bad_edit_keeps_the_jobs_running_and_names_the_line(daemon):
    daemon.start("jobs:\n" + job("tick", "echo tick", "* * * * * * *", "    captureStdout: true\n"))
    daemon.reload("jobs:\n" + job("tick", "echo tick", "61 * * * *"))
    daemon.wait_for_log("the old job set stays in force")
    assert "cronstable.yaml:7" in daemon.read_log()
    assert "jobs[0].schedule" in daemon.read_log()
    count = daemon.read_log().count("[tick stdout]")
    daemon.wait_for_log("[tick stdout]", count + 2)


def test_cancel_reaches_the_whole_group_so_that_children_can_clean_up(daemon):
    command = "sh -c 'trap \"echo got; exit 0\" TERM; echo ready; while :; do sleep 0.1; done'; true"
    daemon.start("jobs:\n" + job("trap", command, extra="    captureStdout: true\n"))
    daemon.request("POST", "/jobs/trap/start")
    daemon.wait_for_log("[trap stdout] ready")
    assert daemon.request("POST", "/jobs/trap/cancel")[0] == 200
    daemon.wait_for_log("[trap stdout] got")
    wait_until(lambda: daemon.fetch_job("trap")["last_run"], 60, "the record")
    assert daemon.fetch_job("trap")["last_run"]["outcome"] == "cancelled"


def test_forbid_does_not_stay_stuck_after_the_daemon_was_killed_during_a_run(daemon):
    jobs = "jobs:\n" + job(
        "tick", "echo tick; sleep 0.2", "* * * * * * *", "    concurrencyPolicy: Forbid\n    captureStdout: true\n"
    )
    daemon.start(jobs)
    daemon.wait_for_log("[tick stdout] tick")
    daemon.kill()
    count = daemon.read_log().count("[tick stdout] tick")
    daemon.start(jobs)
    wait_until(lambda: daemon.read_log().count("[tick stdout] tick") > count, 60, "a run of the new daemon")


def test_a_broken_third_party_plugin_is_a_warning_and_the_daemon_runs(daemon, tmp_path):
    site = tmp_path / "site"
    info = site / "acme_broken-3.1.dist-info"
    info.mkdir(parents=True)
    (site / "acme_broken.py").write_text("import a_module_that_is_not_there\n")
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: acme-broken\nVersion: 3.1\n")
    (info / "entry_points.txt").write_text("[cronstable.plugins]\nacme = acme_broken\n")
    tick = job("tick", "echo tick", "* * * * * * *", "    captureStdout: true\n")
    daemon.start("jobs:\n" + tick, environ={"PYTHONPATH": str(site)})
    daemon.wait_for_log("[tick stdout] tick")
    assert "acme-broken 3.1" in daemon.read_log()
    assert "Traceback" not in daemon.read_log()


def test_a_daemon_without_a_valid_configuration_exits_with_1_and_every_finding(daemon):
    daemon.start("jobs:\n" + job("a", "true", "61 * * * *", "    conurrencyPolicy: Forbid\n"), wait=False)
    assert daemon.exit_code() == 1
    assert "jobs[0].schedule" in daemon.read_log()
    assert "concurrencyPolicy" in daemon.read_log()
    assert "Traceback" not in daemon.read_log()


def test_a_flood_of_output_neither_stalls_the_daemon_nor_fills_its_memory(daemon):
    daemon.may_fork = False
    daemon.start("jobs:\n" + job("flood", "yes line | head -n 2000000", extra="    captureStdout: true\n"))
    before = daemon.read_peak_memory()
    daemon.request("POST", "/jobs/flood/start")
    wait_until(lambda: daemon.fetch_job("flood")["last_run"], 120, "the flood to end")
    assert daemon.fetch_job("flood")["last_run"]["outcome"] == "success"
    assert daemon.read_peak_memory() - before < 64 * 2**20


# -- retries and monitoring -------------------------------------------------------------------------------------------


def retry(times, delay=0.2):
    return (
        "    onFailure:\n      retry:\n"
        f"        maximumRetries: {times}\n        initialDelay: {delay}\n"
        "        maximumDelay: 1\n        backoffMultiplier: 2\n"
    )


def test_retries_keep_the_occurrence_id_and_stop_at_the_maximum(daemon, tmp_path):
    out = tmp_path / "attempts"
    command = f"echo $CRONSTABLE_ATTEMPT $CRONSTABLE_OCCURRENCE_ID $CRONSTABLE_RUN_ID >> {out}; exit 3"
    report = tmp_path / "told"
    hook = f"    onPermanentFailure:\n      report:\n        shell:\n          command: echo final >> {report}\n"
    daemon.start("jobs:\n" + job("bad", command, extra=retry(3) + hook))
    daemon.request("POST", "/jobs/bad/start")
    wait_until(lambda: out.exists() and len(out.read_text().splitlines()) == 4, 60, "four attempts")
    wait_until(report.exists, 60, "the report of the final failure")
    rows = [line.split() for line in out.read_text().splitlines()]
    assert [row[0] for row in rows] == ["0", "1", "2", "3"]
    assert len({row[1] for row in rows}) == 1
    assert len({row[2] for row in rows}) == 4
    assert report.read_text() == "final\n"
    daemon.wait_for_log("failed for good after 3 retries")
    assert "retry" not in daemon.fetch_job("bad")


def test_the_next_attempt_is_shown_and_can_be_cancelled(daemon):
    hour = retry(-1, 3600).replace("maximumDelay: 1\n", "maximumDelay: 3600\n")
    daemon.start("jobs:\n" + job("bad", "exit 3", extra=hour))
    daemon.request("POST", "/jobs/bad/start")
    wait_until(lambda: "retry" in daemon.fetch_job("bad"), 60, "a pending retry")
    shown = daemon.fetch_job("bad")["retry"]
    assert (shown["attempt"], shown["maxAttempts"], shown["delaySeconds"]) == (1, None, 3600.0)
    assert daemon.request("POST", "/jobs/bad/cancel")[0] == 200
    assert "retry" not in daemon.fetch_job("bad")
    daemon.send(signal.SIGTERM)
    assert daemon.exit_code() == 0


def test_one_run_waits_in_the_queue_and_the_next_is_refused(daemon, tmp_path):
    gate, out = tmp_path / "gate", tmp_path / "out"
    command = f"echo in >> {out}; while [ ! -e {gate} ]; do sleep 0.05; done; echo out >> {out}"
    daemon.start("jobs:\n" + job("one", command, extra="    concurrencyPolicy: Queue\n"))
    answers = [daemon.request("POST", "/jobs/one/start") for _ in range(3)]
    assert [answer[0] for answer in answers] == [200, 200, 409]
    wait_until(out.exists, 60, "the first run")
    assert len(daemon.fetch_job("one")["pids"]) <= 1
    assert daemon.fetch_job("one")["queued"] is True
    gate.write_text("")
    wait_until(lambda: out.read_text().count("out") == 2, 60, "both runs")
    assert "queued" not in daemon.fetch_job("one")
    assert out.read_text() == "in\nout\nin\nout\n"


def load_case(name):
    path = Path(__file__).resolve().parents[1] / "cases" / "extra" / f"{name}.yaml"
    return yaml.safe_load(path.read_text())


def test_a_stop_that_takes_too_long_ends_the_runs(daemon):
    case = load_case("signal-shutdown-grace")
    sleeping = f"{unique_sleep()}.25"
    daemon.start("jobs:\n" + job("long", f"{sleeping} & wait"), *case["input"]["arguments"])
    daemon.request("POST", "/jobs/long/start")
    wait_until(lambda: find_pids(sleeping), 60, "the run")
    daemon.send(signal.SIGTERM)
    assert daemon.exit_code() == case["expected"]["exit_code"]
    assert find_pids(sleeping) == []
    daemon.wait_for_log(case["expected"]["log_says"])


def start_with_pending_retry(daemon, name):
    """Start a daemon and wait until the case's job has a pending retry. Return the jobs' YAML and the expectations."""
    case = load_case(name)
    jobs = "jobs:\n" + yaml.safe_dump([{"name": "bad", "schedule": "0 0 1 1 *", **case["input"]["job"]}])
    daemon.start(jobs)
    daemon.request("POST", "/jobs/bad/start")
    wait_until(lambda: "retry" in daemon.fetch_job("bad"), 60, "a pending retry")
    return jobs, case["expected"]


def test_a_stop_does_not_wait_for_the_next_attempt(daemon):
    _, expected = start_with_pending_retry(daemon, "signal-stop-cancels-retries")
    daemon.send(signal.SIGTERM)
    assert daemon.exit_code() == expected["exit_code"]
    daemon.wait_for_log(expected["log_says"])


def test_removing_a_job_cancels_its_retry(daemon):
    _, expected = start_with_pending_retry(daemon, "reload-retry-of-removed-job")
    daemon.reload("jobs:\n" + job("other", "true"))
    daemon.wait_for_log(expected["log_says"])
    assert "Traceback" not in daemon.read_log()


def test_editing_another_job_keeps_a_pending_retry(daemon):
    jobs, expected = start_with_pending_retry(daemon, "reload-retry-survives-other-edit")
    before = daemon.fetch_job("bad")["retry"]
    daemon.reload(jobs + yaml.safe_dump([{"name": "other", "command": "true", "schedule": "0 0 1 1 *"}]))
    wait_until(lambda: daemon.request("GET", "/jobs/other")[0] == 200, 60, "the other job")
    assert daemon.fetch_job("bad")["retry"] == before
    assert before["attempt"] == expected["still_waits_for_attempt"]


def test_the_log_and_the_output_can_be_json(daemon):
    tick = job("tick", "echo out; echo err >&2", "* * * * * * *", "    captureStdout: true\n")
    daemon.start("jobs:\n" + tick, environ={"CRONSTABLE_LOG_FORMAT": "json"})
    wait_until(lambda: daemon.read_log().count('"line"') >= 4, 60, "two runs")
    daemon.send(signal.SIGTERM)
    assert daemon.exit_code() == 0
    entries = [json.loads(line) for line in daemon.read_log().splitlines()]
    assert {"out", "err"} <= {entry["line"] for entry in entries if "line" in entry}
    assert {"tick"} == {entry["job"] for entry in entries if "job" in entry}
    assert any(entry.get("message") == "stopped" for entry in entries)


class CheckInHandler(http.server.BaseHTTPRequestHandler):
    """Records the paths of check-in requests."""

    seen: list[str] = []  # noqa: RUF012 - filled by the handler that the server makes for each request

    def do_POST(self):
        self.rfile.read(int(self.headers.get("content-length") or 0))
        self.seen.append(self.path)
        self.send_response(200)
        self.end_headers()

    def log_message(self, format, *args):
        """Suppress the request log."""


@pytest.fixture
def check_in_server():
    CheckInHandler.seen.clear()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), CheckInHandler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        yield server
        server.shutdown()
        thread.join(10)


def test_a_run_checks_in_without_logging_the_url(daemon, check_in_server):
    url = f"http://127.0.0.1:{check_in_server.server_port}/ping/s3cret"
    extra = "    monitor:\n      url:\n        fromEnvVar: CHECK_URL\n"
    jobs = "jobs:\n" + job("good", "true", extra=extra) + job("bad", "exit 3", extra=extra)
    daemon.start(jobs, "-l", "debug", environ={"CHECK_URL": url})
    daemon.request("POST", "/jobs/good/start")
    wait_until(lambda: len(CheckInHandler.seen) == 2, 60, "two check-ins")
    daemon.request("POST", "/jobs/bad/start")
    wait_until(lambda: len(CheckInHandler.seen) == 4, 60, "two more")
    paths, rids = zip(*(path.split("?rid=") for path in CheckInHandler.seen), strict=True)
    assert paths == ("/ping/s3cret/start", "/ping/s3cret", "/ping/s3cret/start", "/ping/s3cret/fail")
    assert rids[0] == rids[1] != rids[2] == rids[3]
    assert "s3cret" not in daemon.read_log()


def test_a_hung_check_in_server_neither_delays_nor_fails_a_run(daemon):
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        extra = f"    monitor:\n      url:\n        value: http://127.0.0.1:{silent.getsockname()[1]}/x\n"
        daemon.start("jobs:\n" + job("tick", "true", "* * * * * * *", extra))
        wait_until(lambda: len(daemon.fetch_job("tick")["history"]) >= 3, 60, "three runs")
        assert {entry["outcome"] for entry in daemon.fetch_job("tick")["history"]} == {"success"}
        daemon.send(signal.SIGTERM)
        assert daemon.exit_code() == 0


def test_resource_usage_reaches_statsd_and_the_run_record(daemon, tmp_path):
    gate = tmp_path / "gate"

    def has_sample():
        return any(run["series"] for run in daemon.request("GET", "/jobs/busy/resources")[1]["live"])

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(15)
        port = server.getsockname()[1]
        extra = (
            f"    statsd:\n      prefix: cron.busy\n      host: 127.0.0.1\n      port: {port}\n"
            "    monitorResources:\n      interval: 0.1\n"
        )
        busy = f"while [ ! -e {gate} ]; do :; done"
        daemon.start("jobs:\n" + job("busy", busy, extra=extra))
        daemon.request("POST", "/jobs/busy/start")
        assert server.recv(1000) == b"cron.busy.start:1|g\n"
        wait_until(has_sample, 30, "a sample")
        gate.touch()
        stop, success, duration, cpu, rss = server.recv(1000).splitlines()
        assert (stop, success) == (b"cron.busy.stop:1|g", b"cron.busy.success:1|g")
        assert duration.startswith(b"cron.busy.duration:")
        assert duration.endswith(b"|ms")
        assert cpu.startswith(b"cron.busy.cpu:")
        assert rss.startswith(b"cron.busy.max_rss:")
    wait_until(lambda: daemon.fetch_job("busy")["last_run"], 60, "the record")
    used = daemon.fetch_job("busy")["last_run"]["resources"]
    assert used["max_rss_bytes"] > 100_000
    assert used["samples"] >= 1
    assert used["cpu_total_seconds"] == pytest.approx(used["cpu_user_seconds"] + used["cpu_system_seconds"])


def test_an_empty_prefix_passes_output_through_and_the_traceparent_reaches_the_job(daemon):
    trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    extra = "    captureStdout: true\n    streamPrefix: ''\n"
    daemon.start("jobs:\n" + job("raw", "echo $TRACEPARENT", "@reboot", extra), environ={"TRACEPARENT": trace})
    daemon.wait_for_log(f"\n{trace}\n")
    assert "stdout]" not in daemon.read_log()
    assert "is not installed" not in daemon.read_log()
