"""Validates ``after`` and pools beside the calendars, election backends and state stores of other plugins."""

import pytest

from cronstable.config import format_findings, load
from cronstable.plugin.manager import load_plugins
from cronstable.testing.admission import NOW

A, B = "a, schedule: '0 2 * * *'", "b, schedule: '0 2 * * *'"
POOLS = "pools: {database: {limit: 2}}"
CALENDARS = "calendars: {bank: {dates: [2027-01-02, 2040-01-01]}, own: {dates: [2027-01-03, 2040-01-01]}}"
CLAIMS = "cluster: {backend: filesystem, filesystem: {path: /srv/lease}}"
LEASE = "cluster: {backend: kubernetes}"
PEERS = "peers: [{host: 'b:1'}, {host: 'c:1'}]"
GOSSIP = f"cluster: {{electLeader: true, listen: '127.0.0.1:1', tls: {{ca: a, cert: b, key: c}}, {PEERS}}}"
EVERY = "clusterPolicy: EveryNode"


@pytest.fixture(scope="session")
def installed_plugins():
    return load_plugins({})


@pytest.fixture
def load_jobs(tmp_path, installed_plugins):
    """Return a function that loads ``top`` on line 1 and a job on each line from 3. A job is ``"NAME, KEYS"``."""

    def run(*jobs, top=""):
        lines = "".join(f"  - {{command: x, name: {job}}}\n" for job in jobs)
        (tmp_path / "jobs.yaml").write_text(f"{top}\njobs:\n{lines}", encoding="utf-8")
        return load(str(tmp_path / "jobs.yaml"), plugins=installed_plugins, environ={}, hostname="host", now=NOW)

    return run


def list_times(job):
    return job.schedule.fires(NOW, NOW + 10**8, 5)


def test_descendants_take_the_calendars_in_any_order(load_jobs):
    result = load_jobs(
        "c, after: [b, a]", f"{A}, timezone: Europe/Berlin, except: [bank]", "b, after: a", top=CALENDARS
    )
    assert result.findings == ()
    c, a, b = result.config.jobs
    assert list_times(c) == list_times(b) == list_times(a) != ()
    assert (c.schedule.text, c.schedule.reboot) == ("0 2 * * * except bank", False)
    assert (c.options.timezone, c.options.calendars) == (a.options.timezone, a.options.calendars)


def test_a_child_adds_its_own_calendars(load_jobs):
    result = load_jobs(f"{A}, except: [bank]", "b, after: a, except: [own]", "c, after: b", top=CALENDARS)
    assert [(t - NOW) // 86_400 for t in list_times(result.config.jobs[2])] == [0, 3, 4, 5, 6]


@pytest.mark.parametrize(
    ("top", "jobs"),
    [
        (CALENDARS, [A, f"{B}, except: [bank]", "c, after: [a, b], except: [bank]"]),
        ("state: {path: /srv/state}", [A, "b, schedule: '@hourly', after: a"]),
        (CLAIMS, [f"{A}, clusterPolicy: PreferLeader", "b, after: a"]),
        (f"{GOSSIP}\n{POOLS}", [f"{A}, {EVERY}", f"b, after: a, pool: database, {EVERY}"]),
        (GOSSIP.replace("true", "false"), [A, "b, after: a"]),
    ],
)
def test_what_is_accepted_without_a_finding(load_jobs, top, jobs):
    assert format_findings(load_jobs(*jobs, top=top).findings) == ""


@pytest.mark.parametrize(
    ("top", "jobs", "line", "words"),
    [
        (CALENDARS, [A, f"{B}, except: [bank]", "c, after: [a, b]"], 5, "add `except: [bank]` to this job"),
        (GOSSIP, [A, "b, after: a"], 4, "`after` needs a claim log"),
        (f"{GOSSIP}\n{POOLS}", [f"{A}, pool: database", f"{B}, pool: database"], 4, "it is set for `a`, `b`; use a"),
        (CLAIMS, [A, "b, after: a, clusterPolicy: PreferLeader"], 4, "write `clusterPolicy: Leader`"),
        (CLAIMS, [f"{A}, {EVERY}", "b, after: a"], 4, "`a` runs on every node, but `b` only on the leader"),
        (CLAIMS, [A, f"b, after: a, {EVERY}"], 4, "`b` runs on every node, but `a` only on the leader"),
    ],
)
def test_what_is_refused_with_one_error(load_jobs, top, jobs, line, words):
    errors = [finding for finding in load_jobs(*jobs, top=top).findings if finding.severity == "error"]
    assert [finding.line for finding in errors] == [line], format_findings(errors)
    assert words in format_findings(errors)


@pytest.mark.parametrize(
    ("top", "jobs", "words"),
    [
        (CLAIMS, [f"{A}, onMissed: run-all", "b, after: a"], "note: `a` catches up on missed runs"),
        (CALENDARS, ["a, schedule: {at: 2027-01-02T09:00}", "b, after: a, except: [bank]"], "never fires again"),
    ],
)
def test_what_is_accepted_with_one_warning(load_jobs, top, jobs, words):
    result = load_jobs(*jobs, top=top)
    assert (result.config is not None, len(result.findings)) == (True, 1), format_findings(result.findings)
    assert words in format_findings(result.findings)


@pytest.mark.parametrize(
    ("top", "count", "schedule", "warning"),
    [
        (LEASE, 1700, "0 2 * * *", None),
        (LEASE, 1900, "0 2 * * *", "only about 1,820 can wait"),
        (CLAIMS, 1900, "0 2 * * *", None),
    ],
)
def test_more_waiting_jobs_than_the_line_holds_are_a_warning(load_jobs, top, count, schedule, warning):
    jobs = (f"job-{number:05}, schedule: '{schedule}', pool: database" for number in range(count))
    result = load_jobs(*jobs, top=f"{top}\n{POOLS}")
    found = [each for each in format_findings(result.findings).splitlines() if "can wait" in each]
    assert result.config is not None
    assert [warning in each for each in found] == [True] * bool(warning)
