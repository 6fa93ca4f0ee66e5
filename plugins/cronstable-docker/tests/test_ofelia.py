"""``cronstable import ofelia`` on INI files and Compose files."""

import os
import subprocess
import sys

import pytest
import yaml
from click.testing import CliRunner
from cronstable_docker.ofelia.command import ofelia_command
from cronstable_docker.ofelia.schedules import convert_schedule
from cronstable_docker.ofelia.words import split_command

INI = r"""
; Büro
[global]
smtp-password = hunter2

[job-exec "flush"]
schedule = 0 30 2 * * *
container = nginx
command = sh -c 'date > /tmp/$HOME'  ; a comment
User = www-data
no-overlap = true

[job-run "backup"]
schedule = @every 90m
image = restic/restic:0.18.0
command = "backup --tag \"a; b\" \
/data"
volume = /srv:/data:ro
volume = cache:/cache
volumes-from = db
network = backend
environment = MODE=${full}
pull = true

[job-local "flush"]
schedule = 15 0 * * * *
command = touch file
dir = /tmp

[job-service-run "swarm"]
schedule = @daily
image = alpine
network = host
tty
"""
COMPOSE = """
name: shop
x-labels: &labels {ofelia.enabled: true}
services:
  app:
    labels:
      <<: *labels
      traefik.enable: true
      ofelia.job-exec.prune.schedule: "@daily"
      ofelia.job-exec.prune.command: sh -c 'echo $$HOME'
      ofelia.job-exec.prune.environment: '["A=$$1", "B=$B"]'
  idle:
    labels: [ofelia.job-exec.idle.schedule=@hourly, ofelia.job-exec.idle.command=env A=1 true]
  ofelia:
    image: mcuadros/ofelia
    labels:
      - ofelia.enabled=true
      - ofelia.service=true
      - ofelia.slack-webhook=https://hooks.test/hunter2
      - ofelia.job-run.report.schedule=0 0 6 * * MON
      - ofelia.job-run.report.image=report:${TAG:-1}
      - ofelia.job-run.report.volume=["/a:/a", "/b:/b"]
      - ofelia.job-run.report.delete=false
"""


@pytest.fixture
def convert(tmp_path):
    """Return the jobs and the remarks."""

    def convert(text, *options, code=0, encoding="utf-8"):
        (tmp_path / "input").write_bytes(text.encode(encoding))
        result = CliRunner().invoke(ofelia_command, [*options, str(tmp_path / "input")], standalone_mode=False)
        if code is None:
            return result.exception.format_message().replace(f"{tmp_path}/", "")
        assert (result.exception, result.return_value) == (None, code)
        (tmp_path / "jobs.yaml").write_text(result.stdout)
        assert yaml.safe_load(result.stdout)["defaults"]["captureStdout"] is True
        assert "hunter2" not in result.output
        return yaml.safe_load(result.stdout)["jobs"], result.stderr.replace(f"{tmp_path}/", "").splitlines()

    return convert


@pytest.mark.parametrize(("newline", "encoding"), [("\n", "utf-8"), ("\r\n", "utf-8-sig"), ("\r\n", "utf-16")])
def test_each_kind_of_section_is_converted(convert, newline, encoding):
    jobs, remarks = convert(INI.replace("\n", newline), encoding=encoding)
    assert jobs == [
        {
            "name": "flush",
            "schedule": "30 2 * * *",
            "docker": {"container": "nginx", "command": ["sh", "-c", "date > /tmp/$HOME"], "user": "www-data"},
            "concurrencyPolicy": "Forbid",
        },
        {
            "name": "backup",
            "schedule": {"every": "1h30m"},
            "docker": {
                "image": "restic/restic:0.18.0",
                "command": ["backup", "--tag", "a; b", "/data"],
                "volumes": ["/srv:/data:ro", "cache:/cache"],
                "volumes_from": ["container:db"],
                "networks": ["backend"],
                "pull_policy": "always",
                "user": "root",
            },
            "environment": [{"key": "MODE", "value": "$${full}"}],
        },
        {
            "name": "flush-2",
            "schedule": {"second": "15", "minute": "0", "hour": "*", "dayOfMonth": "*", "month": "*", "dayOfWeek": "*"},
            "command": ["touch", "file"],
            "workingDirectory": "/tmp",
        },
        {"name": "swarm", "schedule": "@daily", "docker": {"image": "alpine", "network_mode": "host", "user": "root"}},
    ]
    assert [remark.partition(";")[0] for remark in remarks] == [
        "input:4: smtp-password is not kept",
        "input:14: ofelia counts @every from its own start",
        "input:25: another job is named flush, so this one is flush-2",
        "input:30: swarm runs as a container on one engine, not as a Swarm service",
        "input:30: tty is not kept",
    ]


def test_both_forms_of_labels_are_converted(convert):
    (prune, idle, report), remarks = convert(COMPOSE)
    assert prune == {
        "name": "prune",
        "schedule": "@daily",
        "docker": {"service": "app", "command": ["sh", "-c", "echo $HOME"], "user": "root", "project": "shop"},
        "environment": [{"key": "A", "value": "$$1"}, {"key": "B", "value": "${B}"}],
    }
    assert (idle["enabled"], idle["docker"]["command"]) == (False, ["env", "A=1", "true"])
    assert (report["schedule"], report["docker"]["image"]) == ("0 6 * * MON", "report:${TAG:-1}")
    assert report["docker"]["volumes"] == ["/a:/a", "/b:/b"]
    assert [remark.partition(";")[0] for remark in remarks] == [
        "input:13: idle lacks ofelia.enabled=true, so idle is disabled",
        "input:19: slack-webhook is not kept",
        "input:11: set B in the daemon's environment",
        "input:20: delete=false is not kept",
        "input:20: ofelia pulls before each run",
        "input:21: set TAG in the daemon's environment",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("text", [INI, COMPOSE], ids=["ini", "compose"])
def test_the_output_validates(convert, tmp_path, text):
    convert(text)
    command = [sys.executable, "-m", "cronstable", "--validate-config", "-c", tmp_path / "jobs.yaml"]
    environ = {
        "PATH": os.environ["PATH"],
        "B": "1",
        "DOCKER_HOST": f"unix://{tmp_path}/none",
        "DOCKER_CONFIG": tmp_path,
    }
    result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("  a\tb ", ["a", "b"]),
        ("""a "b c" 'd "e"' `f g` "" h""", ["a", "b c", 'd "e"', "f g", "", "h"]),
        ('--name="a b"', ['--name="a', 'b"']),
        ("'a'b", ["a", "b"]),
        (r"a\ b 'c\'d\n'", ["a b", "c'dn"]),
        ('post {"a": ["}", 1]} (b c)', ["post", '{"a": ["}", 1]}', "(b c)"]),
        ("a > b 'c' && d", ["a", "> b 'c' && d"]),
        ("a 'b c", ["a", "b c"]),
    ],
)
def test_a_command_is_split_as_in_ofelia(text, words):
    assert split_command(text) == words


@pytest.mark.parametrize(
    ("text", "five_columns", "keys"),
    [
        ("0 1 * * *", "seconds", {"schedule": "1 * * * *"}),
        ("0 1 * * *", "minutes", {"schedule": "0 1 * * *"}),
        ("0 0 1 ? * 0", None, {"schedule": "0 1 * * 0"}),
        ("CRON_TZ=Europe/Berlin @midnight", None, {"schedule": "@midnight", "timezone": "Europe/Berlin"}),
        ("@every 1.5h10s", None, {"schedule": {"every": "1h30m10s"}}),
        ("@every 24h", None, {"schedule": {"every": "24h"}}),
        ("@every 100ms", None, {"schedule": {"every": "1s"}}),
    ],
)
def test_a_schedule_keeps_its_times(text, five_columns, keys):
    assert convert_schedule(text, five_columns)[0] == keys


@pytest.mark.parametrize(
    ("line", "remark"),
    [
        ("schedule = 0 1 * * *", "input:4: five columns begin with the seconds in ofelia 0.3"),
        ("schedule = @every 1d", "input:4: expected a duration"),
        ("schedule = 0 61 * * * *", "input:4: "),
        ("schedule = TZ=Mars @daily", "input:4: Mars is not a time zone"),
        ("container = a/b", "input:1: container: is not valid"),
        ("image =", "input:1: image is missing"),
        ("volume = ./a:/a", "input:1: volumes: the engine cannot resolve this source"),
        ("no-overlap = maybe", "input:4: no-overlap must be true or false"),
        ("environment = hunter2", "input:4: write a variable as NAME=VALUE"),
    ],
)
def test_a_job_that_cannot_be_kept_is_named_and_left_out(convert, line, remark):
    jobs, (found,) = convert(f'[job-run "a"]\nschedule = @daily\nimage = b\n{line}\n', code=1)
    assert (jobs, found.startswith(remark), found.endswith("; a is left out")) == ([], True, True)


def test_a_command_that_does_less_than_it_seems_is_named(convert):
    (job,), remarks = convert("""[job-local "a"]\nschedule = @daily\ncommand = dump && sh -c 'b; c'\n""")
    assert job["command"] == ["dump", "&&", "sh", "-c", "b"]
    assert ("for a comment" in remarks[0], "uses no shell" in remarks[1]) == (True, True)


def test_a_job_run_with_a_container_starts_it_as_it_is(convert):
    text = '[job-run "a"]\nschedule = @daily\ncontainer = dump\nimage = b\ncommand = c\nenvironment = D=1\n'
    jobs, remarks = convert(text)
    assert jobs == [{"name": "a", "schedule": "@daily", "docker": {"container": "dump"}}]
    assert remarks == [
        f"input:{line}: {key} is not kept; the container is started as it is, as in ofelia"
        for line, key in [(4, "image"), (5, "command"), (6, "environment")]
    ]


OFELIA = "image: mcuadros/ofelia:latest"
ENABLED = "ofelia.enabled: 'true'"


@pytest.mark.parametrize(
    ("keys", "labels", "job", "cause"),
    [
        (OFELIA, "", "job-run.a", None),
        (f"{OFELIA}, command: daemon --docker", "", "job-local.a", None),
        (f"{OFELIA}, command: [daemon, -d]", "", "job-run.a", None),
        ("image: ghcr.io/netresearch/ofelia, command: daemon", "", "job-run.a", None),
        ("build: ., command: daemon --docker", "", "job-local.a", None),
        ("image: shop", f"{ENABLED}, ofelia.service: true", "job-run.a", None),
        ("image: shop", "ofelia.enabled: True", "job-exec.a", None),
        (OFELIA, "ofelia.enabled: false", "job-run.a", "one lacks ofelia.enabled=true"),
        (f"{OFELIA}, command: daemon --config /a.ini", "", "job-run.a", "the command of one lacks --docker"),
        ("image: registry.test/ofelia/shop", "", "job-exec.a", "one lacks ofelia.enabled=true"),
        ("image: shop", "ofelia.enabled: 'True'", "job-exec.a", "one lacks ofelia.enabled=true"),
        ("image: shop", ENABLED, "job-run.a", "ofelia 0.3 takes job-run only from the labels of its own service"),
        ("image: shop", ENABLED, "job-local.a", "ofelia 0.3 takes job-local only from the labels of its own service"),
        ("image: shop", ENABLED, "job-exec.a.b", "ofelia cannot read a label with a dot in the job's name"),
    ],
)
def test_a_job_is_on_if_ofelia_runs_it(convert, keys, labels, job, cause):
    options = f"ofelia.{job}.schedule: '@daily', ofelia.{job}.command: date, ofelia.{job}.image: tool"
    (found,), remarks = convert(f"services: {{one: {{{keys}, labels: {{{options}, {labels}}}}}}}")
    assert found.get("enabled", True) is (cause is None)
    expected = [f"input:1: {cause}, so {found['name']} is disabled"] if cause else []
    assert [remark for remark in remarks if "disabled" in remark] == expected


def test_a_label_names_another_container_only_on_ofelias_own_service(convert):
    labels = "ofelia.job-exec.a.schedule: '@daily', ofelia.job-exec.a.command: date, ofelia.job-exec.a.container: db"
    services = f"timer: {{{OFELIA}, labels: {{{labels}}}}}, app: {{labels: {{{ENABLED}, {labels}}}}}"
    (own, other), remarks = convert(f"services: {{{services}}}")
    assert (own["docker"]["container"], other["docker"]["service"], "container" in other["docker"]) == (
        "db",
        "app",
        False,
    )
    assert remarks[0] == "input:1: ofelia 0.3 ignores container here, and runs in app"


def test_what_the_file_does_not_decide_is_named(convert):
    text = COMPOSE.replace("ofelia.enabled: true", "ofelia.enabled: '${CRON}'")
    jobs, remarks = convert(text.replace("mcuadros/ofelia", "mcuadros/ofelia\n    command: daemon -d -f label=a"))
    assert "enabled" not in jobs[0]
    assert ("ofelia.enabled has a variable" in remarks[0], "filter is not applied" in remarks[2]) == (True, True)


def test_a_variable_in_a_command_needs_compose(convert):
    jobs, remarks = convert(COMPOSE.replace("$$HOME", "$HOME"), code=1)
    assert [job["name"] for job in jobs] == ["idle", "report"]
    assert any(remark.startswith("input:10: Compose puts the variable HOME here") for remark in remarks)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "input: there is no job"),
        ("services: {app: {image: a}}", "input: there is no job"),
        ("services:\n  app: [", "input:2: it is not valid YAML"),
        ("services: &a {<<: *a}", "input: it is not valid YAML"),
        ("services: {a: {labels: {ofelia.job-run.a.volume: [b]}}}", "input:1: a label must be text"),
        ("[job-run a]", "input:1: expected a section"),
        ('[job-run "a"]\ncommand = "b', "input:2: a double quote is not closed"),
        ('[job-run "a"]\ncommand = b\\d', "input:2: ofelia does not know this escape"),
    ],
)
def test_a_bad_file_gets_its_line(convert, text, message):
    assert convert(text, code=None).startswith(message)
