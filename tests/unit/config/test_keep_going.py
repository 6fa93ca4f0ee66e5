"""With ``--keep-going``, an error costs only its own job or file, unless it may concern all jobs."""

from functools import partial

import pytest

from cronstable.config import files as config_files
from cronstable.config import load
from cronstable.system.node_files import StateDirectoryFiles
from cronstable_daemon.loading.keep_going import TolerantLoader
from cronstable_daemon.loading.section_record import SectionRecord
from tests.daemons import DUE, get_plugins

GOOD = "jobs:\n  - {name: good, command: x, schedule: '@daily'}\n"
JOBS = "jobs:\n  - name: own\n    command: x\n    schedule: '@daily'\n"
TYPO = JOBS + "   user: root\n"
STATE = "state:\n  path: /var/lib/state\n"
ELECTION = "cluster: {backend: filesystem, filesystem: {path: /mnt/shared}}\n"
NEIGHBOUR = "  - {name: neighbour, command: x, schedule: '@daily'}\n"


@pytest.fixture
def write(tmp_path):
    """Write files beside a valid one, and return a load of all of them. The keys have `_` for the last dot."""
    strict = partial(load, str(tmp_path), plugins=get_plugins(), environ={}, hostname="a", now=DUE)
    environ = {"STATE_DIRECTORY": str(tmp_path / "node")}
    tolerant = TolerantLoader(strict, get_plugins(), SectionRecord(StateDirectoryFiles(environ, "c")))
    (tmp_path / "good.yaml").write_text(GOOD)

    def write(*, is_strict=False, **files):
        for name, text in files.items():
            (tmp_path / ".".join(name.rsplit("_", 1))).write_text(text)
        return strict() if is_strict else tolerant()

    return write


def list_names(result):
    assert result.config is not None, result.findings
    return sorted(job.name for job in result.config.jobs)


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ("user: no-such-user", "unknown user `no-such-user`"),
        ("group: no-such-group", "unknown group `no-such-group`"),
        ("env_file: gone.env", "gone.env cannot be read"),
        ("env_file: good.yaml", "not of the form KEY=VALUE"),
        ("environment: [{key: A, fromFile: gone}]", "gone cannot be read"),
        ("alert: {report: {webhook: {url: {fromFile: gone}}}}", "gone cannot be read"),
    ],
)
@pytest.mark.parametrize("place", ["job", "defaults", "sharedDefaults"])
def test_a_job_that_lacks_something_stays_loaded(write, keys, cause, place):
    text = f"{JOBS}    {keys}\n" if place == "job" else f"{place}:\n  {keys}\n{JOBS}"
    assert write(is_strict=True, a_yaml=text).config is None
    result = write()
    assert list_names(result) == ["good", "own"]
    assert cause in result.config.explain_faults()
    assert not result.config.lacks_jobs


def test_a_missing_user_or_secret_is_tolerated_with_an_election_too(write):
    notify = "notify: {report: {webhook: {url: {fromFile: gone}}}}\n"
    config = write(a_yaml=f"{ELECTION}{notify}{JOBS}    user: no-such-user\n").config
    assert (len(config.jobs), len(config.faults), "notify" in config.sections) == (2, 2, True)


def test_a_missing_env_file_does_not_change_the_job_set_id(write, tmp_path):
    before = write(a_yaml=JOBS + "    env_file: site.env\n", site_env="A=1\n").config
    (tmp_path / "site.env").unlink()
    after = write().config
    assert (after.job_set_id, len(after.faults)) == (before.job_set_id, 1)
    assert (before.lacks_env_file, after.lacks_env_file) == (False, True)


@pytest.mark.parametrize(
    "files",
    [
        {"a_yaml": TYPO},
        {"a_yaml": JOBS + "\tuser: root\n"},
        {"a_yaml": JOBS + "    command: twice\n"},
        {"a_yaml": JOBS + "user: root\n"},
        {"a_yaml": JOBS + "<<<<<<< HEAD\n"},
        {"a_yaml": JOBS + "    shell: 'unclosed\n# state:\n"},
        {"a_yaml": JOBS.replace("@daily", "61 * * * *") + NEIGHBOUR},
        {"a_yaml": JOBS.replace("jobs", "job")},
        {"a_yaml": JOBS + "  - user: root\n"},
        {"a_yaml": "defaults: {timezone: Nowhere}\n" + JOBS},
        {"a_yaml": "default: {user: root}\n" + JOBS},
        {"a_yaml": '{"jobs": [{"name": "own", "command": "echo state: x"'},
        {"a_yaml": "a text"},
        {"a_yaml": "include: [_d.yaml]\n" + JOBS, "_d_yaml": "defaults: {user: [\n"},
        {"a_yaml": "include: [_d.yaml]\n" + JOBS, "_d_yaml": "defaults: {usr: root}\n"},
        {"a_yaml": "include: [_jobs.yaml]\n", "_jobs_yaml": TYPO},
        {"z_yaml": GOOD + NEIGHBOUR},
        {"a_crontab": "0 1 * * * fine\n61 * * * * x\n"},
    ],
    ids=str,
)
def test_a_file_with_errors_costs_only_its_own_jobs(write, files):
    assert write(is_strict=True, **files).config is None
    result = write()
    assert list_names(result) == ["good"]
    assert result.config.lacks_jobs
    assert "the jobs of this file are left out" in result.config.explain_faults()


@pytest.mark.parametrize(
    ("name", "text", "was_loaded", "names"),
    [
        ("a_crontab", "@daily x\n", False, ["good", "own"]),
        ("a_yaml", "jobs:\n" + NEIGHBOUR, True, ["good", "own"]),
        ("a_yaml", "jobs:\n" + NEIGHBOUR, False, None),
        ("a_yaml", ELECTION, True, None),
        ("a_yaml", "sharedDefaults: {killTimeout: 1}\n", True, None),
        ("common_yaml", "defaults: {killTimeout: 1}\n", True, ["good"]),
    ],
)
def test_a_file_that_cannot_be_opened_is_left_out_if_it_had_no_section(
    write, tmp_path, monkeypatch, name, text, was_loaded, names
):
    files = {"common_yaml": "", "b_yaml": "include: [common.yaml]\n" + JOBS + STATE, name: text}
    assert write(is_strict=not was_loaded, **files).config is not None
    read = config_files.read_without_timeout

    def refuse_one(path, limit):
        if path.endswith("/" + name.replace("_", ".")):
            raise PermissionError(13, "Permission denied")
        return read(path, limit)

    monkeypatch.setattr(config_files, "read_without_timeout", refuse_one)
    for _ in range(2):
        result = write()
        assert (result.config and list_names(result)) == names


def test_a_misspelled_key_is_named_before_the_key_that_is_missing(write):
    assert "unknown key `comand`" in write(a_yaml=JOBS.replace("command", "comand")).config.explain_faults()


@pytest.mark.parametrize("jobs", [TYPO, JOBS + "    shell: 'unclosed\n", JOBS + "    usr: root\n"])
def test_the_sections_around_jobs_with_errors_stay(write, jobs):
    shared = "include: [_web.yaml]\nsharedDefaults:\n  timezone: Asia/Tokyo\n"
    result = write(a_yaml=shared + jobs + STATE, _web_yaml="web: {listen: ['unix:///run/a.sock']}\n")
    assert list_names(result) == ["good"]
    config = result.config
    assert (config.jobs[0].options.timezone, "web" in config.settings) == ("Asia/Tokyo", True)
    assert config.state.section["path"] == "/var/lib/state"


@pytest.mark.parametrize(
    "text",
    [
        JOBS + "state:\n  path: [\n",
        JOBS + "state:\n  paht: /x\n",
        JOBS + "state\n  path: /x\n",
        JOBS + "stat:\n  path: /x\n",
        JOBS + " state:\n  path: /x\n",
        JOBS + "    cluster:\n      backend: filesystem\n",
        JOBS + "web: {listen: [nowhere]}\n",
        JOBS + "freeze:\n  until: tomorrow\n",
        JOBS + "requiredPlugins: [acme-missing]\n",
        JOBS + "include: [_cluster.yaml]\n",
        JOBS + "sharedDefaults: {timezone: Nowhere}\n",
        JOBS + "sharedDefaults:\n  user: 'root\n",
        JOBS + "sharedDefault:\n  user: root\n",
        JOBS + "web: {listen: ['http://127.0.0.1:1'], authToken: {fromFile: gone}}\n",
        '{"state": {"path": "/x"}, "jobs": [',
        TYPO + ELECTION,
    ],
)
def test_an_error_that_may_concern_all_jobs_refuses_the_start(write, text):
    result = write(a_yaml=text)
    assert result.config is None
    assert any(finding.severity == "error" and finding.file.endswith("a.yaml") for finding in result.findings)


@pytest.mark.parametrize(
    ("job", "others"),
    [
        ("{name: child, command: x, after: [own]}", {"a_yaml": TYPO}),
        ("{name: secret, command: x, schedule: '@daily', environment: [{key: A, value: '${UNSET}'}]}", {}),
    ],
)
def test_a_job_without_its_parent_or_its_variable_is_left_out_alone(write, job, others):
    result = write(b_yaml=f"jobs:\n  - {job}\n{NEIGHBOUR}", **others)
    assert list_names(result) == ["good", "neighbour"]
    assert "b.yaml:2:" in result.config.explain_faults()


@pytest.mark.parametrize(
    ("files", "starts"),
    [
        ({"good_yaml": TYPO}, False),
        ({"good_yaml": STATE, "a_yaml": TYPO}, False),
        ({"good_yaml": "jobs: []\n", "a_crontab": "61 * * * * x\n"}, False),
        ({"good_yaml": JOBS.replace("@daily", "${NOPE}")}, False),
        ({"good_yaml": "jobs: []\n"}, True),
        ({"good_yaml": JOBS + "    user: no-such-user\n"}, True),
    ],
    ids=str,
)
def test_errors_that_leave_no_job_refuse_the_start(write, files, starts):
    assert (write(**files).config is not None) == starts


def test_a_reload_removes_the_last_job_although_another_file_has_errors(write):
    write(a_yaml=TYPO).on_applied()
    assert list_names(write(good_yaml="jobs: []\n")) == []


def test_a_reload_keeps_the_applied_version_of_a_file_and_applies_the_others(write):
    write(a_yaml=JOBS).on_applied()
    write(a_yaml="")  # The daemon has seen this during a copy, and has not applied it.
    result = write(a_yaml=TYPO, good_yaml=GOOD + NEIGHBOUR, new_yaml="jobs: [")
    assert list_names(result) == ["good", "neighbour", "own"]
    assert "last valid version" in result.config.explain_faults()
    result.on_applied()
    assert list_names(write()) == ["good", "neighbour", "own"]


def test_a_new_file_cannot_displace_the_jobs_that_run(write):
    write(good_yaml=GOOD + NEIGHBOUR).on_applied()
    assert write(a_yaml=GOOD).config is None


@pytest.mark.parametrize(
    "text",
    [
        JOBS.replace("@daily", "${NOPE}"),
        JOBS + "    timezone: ${NOPE}\n",
        JOBS + "    except: ['${NOPE}']\n",
        JOBS + "    executionTimeout: ${NOPE}\n",
    ],
)
def test_an_unset_variable_costs_only_its_job_whichever_key_has_it(write, text):
    result = write(a_yaml=text + NEIGHBOUR)
    assert list_names(result) == ["good", "neighbour"]
    assert [fault.variable for fault in result.config.faults] == ["NOPE"]


def test_a_broken_job_leaves_the_sections_their_anchors(write):
    anchors = "x-path: &path /var/lib/state\nx-alert: &alert {report: {shell: {command: tell}}}\n"
    result = write(own_yaml=f"{anchors}state:\n  path: *path\ndefaults:\n  alert: *alert\n{TYPO}")
    assert list_names(result) == ["good"]
    assert result.config.state.section["path"] == "/var/lib/state"
    assert [list(block) for block in result.reporters] == [["shell"]]
