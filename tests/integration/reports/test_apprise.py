"""The Apprise reporter of a real daemon against local HTTP servers."""

import json
import ssl
import subprocess
import sys
import threading

import httpx
import pytest

pytestmark = pytest.mark.integration


def apprise(*urls, **section):
    return {"report": {"apprise": {"url": {"value": "\n".join(urls)}, **section}}}


def at(endpoint, scheme, path):
    return f"{scheme}://127.0.0.1:{endpoint.server_address[1]}{path}"


def job(name, command, **more):
    return {"name": name, "command": command, "schedule": "@reboot", "captureStdout": True, **more}


def run_cli(tmp_path, option, **hooks):
    path = tmp_path / "jobs.yaml"
    path.write_text(json.dumps({"jobs": [job("a", "true", **hooks)]}, indent=1))
    command = [sys.executable, "-X", "importtime", "-m", "cronstable", "-c", path, option]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_reports_alerts_and_events_arrive_once_and_leak_no_url(daemon, endpoint, free_ports, wait_until, tmp_path):
    (port,) = free_ports(1)
    urls = [at(endpoint, "json", f"/{word}/sesame") for word in ("ok", "busy", "no")]
    (tmp_path / "urls").write_text("\n".join(urls))
    hooks = {
        "onFailure": {"report": {"apprise": {"url": {"fromFile": str(tmp_path / "urls")}}}},
        "alert": apprise(at(endpoint, "mmost", "/alert/sesame")),
    }
    config = {
        "jobs": [job("bad", "echo @everyone; exit 3", **hooks)],
        "notify": apprise(at(endpoint, "ntfy", "/sesame?mode=private")),
        "cluster": {"backend": "filesystem", "nodeName": "node-a", "filesystem": {"path": str(tmp_path / "shared")}},
        "web": {"listen": [f"http://127.0.0.1:{port}"]},
    }
    running = daemon(json.dumps(config), level="DEBUG")
    running.wait_for("job bad: onFailure: apprise could not be told: line 3 of `url` (JSON) answers 403")
    endpoint.arrived(2, "/busy")
    assert [len(endpoint.of(path)) for path in ("/ok", "/busy", "/no")] == [1, 2, 1]
    report = json.loads(endpoint.of("/ok")[0].body)
    assert (report["title"], report["type"]) == ("Cron job 'bad' failed", "failure")
    assert report["message"].endswith("stdout:\n@\u200beveryone")
    assert "Cron job 'bad' has failed" in json.loads(endpoint.arrived(1, "/alert")[0].body)["text"]
    wait_until(lambda: any(b"node node-a became the leader" in r.body for r in endpoint.requests), lambda: running.text)
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False) as client:
        shown, metrics = client.get("/jobs/bad/definition").text, client.get("/metrics").text
    assert "apprise" in shown
    assert [line[-3:] for line in metrics.splitlines() if '"apprise"' in line and '"failed"' in line] == ["1.0"]
    assert running.stop() == 0
    assert "sesame" not in running.text + shown + metrics


@pytest.mark.endurance
def test_a_hanging_service_delays_no_other_url_and_not_the_exit(daemon, endpoint):
    hook = apprise(*(at(endpoint, "json", f"/{path}?rto=600") for path in ("hang/1", "hang/2", "ok")), timeout=1)
    running = daemon(json.dumps({"jobs": [job("good", "true", onSuccess=hook)]}), may_fork=False)
    running.wait_for("line 2 of `url`: no answer within 1 s; retrying")
    assert json.loads(endpoint.arrived(1, "/ok")[0].body)["message"] == "Cron job 'good' succeeded"
    assert running.stop() == 0


def test_certificates_are_verified(daemon, endpoint, authority):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority[0].issue_cert("127.0.0.1").configure_cert(context)
    with type(endpoint)() as secure:
        secure.socket = context.wrap_socket(secure.socket, server_side=True)
        threading.Thread(target=secure.serve_forever, args=(0.05,), daemon=True).start()
        try:
            config = json.dumps({"jobs": [job("a", "true", onSuccess=apprise(at(secure, "jsons", "/ok")))]})
            doubting = daemon(config)
            doubting.wait_for("line 1 of `url` (JSON) cannot be reached (SSLError)")
            assert not secure.requests
            daemon(config, REQUESTS_CA_BUNDLE=authority[1])
            secure.arrived()
        finally:
            secure.shutdown()


def test_validation_names_a_wrong_url_without_quoting_it(tmp_path):
    done = run_cli(tmp_path, "--validate-config", onFailure=apprise("tgram://sesame"))
    assert done.returncode != 0
    assert "line 1 of the secret is not a valid URL for Telegram" in done.stderr
    assert "sesame" not in done.stdout + done.stderr
    assert " apprise\n" in done.stderr


def test_apprise_is_not_imported_unless_it_is_configured(tmp_path):
    done = run_cli(tmp_path, "--validate-config")
    assert done.returncode == 0
    assert " apprise\n" not in done.stderr


def test_the_job_set_id_does_not_depend_on_the_urls(tmp_path):
    first, second = (run_cli(tmp_path, "--job-set-id", onFailure=apprise(f"json://127.0.0.1/{n}")) for n in "ab")
    assert first.stdout.startswith("v1:")
    assert first.stdout == second.stdout
