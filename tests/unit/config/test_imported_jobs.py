"""An imported job is tied to its server, and validation says what keeps it from running."""

import json
from pathlib import Path

import pytest

from cronstable.config.shell_work import list_needs
from cronstable_daemon.system.import_record import ImportRecord

EVERY = {"clusterPolicy": "EveryNode"}
CLUSTER = "cluster: {backend: shelf, nodeName: %s, shelf: {place: left}}\n"
PRINTED = Path(__file__).parents[2] / "compatibility/release_2_9/data/from-cron.yaml"
OLDER = """\
defaults: {utc: false, failsWhen: {producesStdout: false, producesStderr: false}}
jobs:
  - {name: certbot, command: certbot, schedule: "@daily"}
  - {name: worker, command: work, schedule: "@reboot"}
  - {name: invoices, command: "true", schedule: "@daily", clusterPolicy: Leader}
"""


def write(host, **keys):
    defaults = {"importedFrom": {"host": host}, **EVERY}
    return json.dumps({"defaults": defaults, "jobs": [{"name": "a", "schedule": "@daily", "command": "true", **keys}]})


@pytest.mark.parametrize(
    ("keys", "nodes"),
    [({}, ("web1",)), ({"clusterPolicy": "Leader"}, ()), ({"onNodes": ["web2"]}, ("web2",)), ({"onNodes": None}, ())],
)
def test_an_imported_job_stays_on_its_server_unless_it_says_otherwise(load_files, keys, nodes):
    assert load_files(write("web1", **keys)).config.jobs[0].options.on_nodes == nodes


@pytest.mark.parametrize(("host", "is_valid"), [("web1", True), ("host-1", False)])
def test_only_the_jobs_own_server_needs_its_user(load_files, host, is_valid):
    assert (load_files(write(host, user="no-such-user")).config is not None) == is_valid


@pytest.fixture
def advise(load_files):
    """Return the messages about a folder with these files. ``node`` is the name in a cluster."""

    def advise(*texts, node="host-1"):
        files = {f"{i}.yaml": text for i, text in enumerate(texts)}
        files["cluster.yaml"] = "" if node is None else CLUSTER % node
        return [finding.message for finding in load_files(files, path="").findings]

    return advise


def test_an_election_names_the_printed_jobs_without_a_policy(advise):
    assert advise(OLDER, node=None) == [
        "`clusterPolicy` has no effect without `cluster`, so every daemon with this file runs the job"
    ]
    assert advise(OLDER) == [
        "without `clusterPolicy`, these imported jobs leave their server and follow the leader: certbot, worker; "
        "@reboot then runs once in the cluster, and no longer at each boot: worker"
    ]
    assert advise(OLDER + "sharedDefaults: {clusterPolicy: EveryNode}") == []
    assert advise(OLDER.replace("producesStdout: false, ", "")) == []
    # This case comes last, because its second file stays in the folder.
    assert sum("follow the leader" in text for text in advise(OLDER, PRINTED.read_text(encoding="utf-8"))) == 2


def test_a_node_whose_name_leaves_its_jobs_behind_is_warned(advise):
    assert advise(write("host-1")) == advise(write("web1")) == []
    assert advise(write("host-1", clusterPolicy="Leader"), node="n1") == []
    (text,) = advise(write("host-1"), node="n1")
    assert text == "this node is named n1, so it does not run the jobs imported here as host-1: a"


@pytest.mark.parametrize(
    ("host", "edit", "is_checked"),
    [
        ("web1", {"clusterPolicy": "Leader"}, True),
        ("web1", {"onNodes": ["host-1"]}, True),
        ("web1", {}, False),
        ("host-1", {"clusterPolicy": "Leader"}, False),
    ],
)
def test_a_node_says_what_it_lacks_for_a_job_that_may_move_there(advise, host, edit, is_checked):
    needs = {
        "command": "test -x /nowhere/renew && /nowhere/renew && no-such-program | cat",
        "workingDirectory": "/nowhere/app",
        "shell": "/nowhere/zsh",
        "environment": [{"key": "PATH", "value": "/usr/bin:/bin"}],
    }
    lacking = {"/nowhere/renew", "the program no-such-program", "the directory /nowhere/app", "the shell /nowhere/zsh"}
    wanted = {f"node host-1 lacks {each}, which a needs" for each in lacking}
    assert set(advise(write(host, **needs, **edit))) == (wanted if is_checked else set())


@pytest.mark.parametrize(
    ("keys", "count"),
    [({}, 1), ({"environment": [{"key": "TZ", "value": "Asia/Tokyo"}]}, 0), ({"timezone": "America/Lima"}, 0)],
)
def test_a_node_in_another_zone_says_that_the_command_sees_its_time(load_files, keys, count):
    job = write("web1", **{"clusterPolicy": "Leader", "timezone": "Asia/Tokyo", **keys})
    result = load_files({"0.yaml": job, "cluster.yaml": CLUSTER % "host-1"}, path="", environ={"TZ": "America/Lima"})
    wanted = "on node host-1, the command of a sees the time of America/Lima, not of Asia/Tokyo"
    assert [each.message for each in result.findings] == [wanted] * count


def test_a_node_that_never_leads_needs_nothing_for_a_job_that_fails_over(load_files):
    job = write("web1", clusterPolicy="Leader", timezone="Asia/Tokyo", command="/nowhere/renew")
    cluster = CLUSTER % "host-1, neverLead: true"
    assert [*load_files({"0.yaml": job, "cluster.yaml": cluster}, path="").findings] == []


@pytest.mark.parametrize("host", ['""', "", "[web1]"])
def test_a_host_that_names_no_server_is_an_error(load_files, errors, host):
    text = write("web1").replace('"web1"', host)
    assert [path for *_, path in errors(load_files(text))] == ["defaults.importedFrom.host"]


def test_a_missing_user_does_not_hide_a_missing_program(advise):
    assert len(advise(write("web1", clusterPolicy="Leader", user="no-such-user", command="/nowhere/renew"))) == 2


@pytest.mark.parametrize(
    ("command", "needs"),
    [
        ("test -x /usr/bin/certbot -a \\! -d /run/systemd/system && certbot -q renew", ["certbot"]),
        ("[ -x /opt/renew ] && /opt/renew >/var/log/renew.log 2>&1", ["/opt/renew"]),
        ("cd /srv/shop && nice php artisan run", ["/srv/shop", "nice", "php"]),
        ("flock -n /run/lock/x php /srv/cron.php", ["flock", "php", "/srv/cron.php"]),
        ("ssh db1 /opt/dump", ["ssh"]),
        ("docker exec app /opt/dump", ["docker"]),
        (". /srv/venv/bin/activate && report; /opt/send", ["/opt/send"]),
        ("bash -lc 'report'", []),
        ("curl -o /tmp/step x && /tmp/step", ["curl"]),
        ("$HOME/bin/a; ./b; ~/c; cd app; cd", []),
        ("for f in a b; do echo $f || break; done", []),
    ],
)
def test_only_certain_needs_are_listed(command, needs):
    assert list_needs(command) == needs


def test_the_service_and_a_shell_read_each_others_record(tmp_path):
    shell = {"XDG_STATE_HOME": "/home/admin/.local/state"}
    of_shell = ImportRecord(shell, str(tmp_path))
    of_service = ImportRecord(shell | {"STATE_DIRECTORY": "/var/lib/cronstable"}, str(tmp_path))
    of_shell.write("web1")
    assert of_service.read() == ["web1"]
    of_service.write("web2")
    assert of_shell.read() == ["web2", "web1"]
