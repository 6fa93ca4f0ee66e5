"""``sharedDefaults`` reaches the jobs of every file, and validation names the jobs that still have no alert."""

import pytest

from cronstable.config import format_findings

MAIL = "{report: {mail: {from: cron@example.org, to: ops@example.org}}}"
SHARED = f"sharedDefaults:\n  timezone: Asia/Tokyo\n  killTimeout: 7\n  tags: [site]\n  alert: {MAIL}\n"


def job(name, keys=""):
    return f"  - {{name: {name}, command: work, schedule: '0 2 * * *', {keys}}}\n"


def by_name(result):
    assert result.findings == (), format_findings(result.findings)
    return {each.name: each for each in result.config.jobs}


@pytest.mark.parametrize(
    "files",
    [
        {"d/0.yaml": SHARED},
        {"d/z.yaml": SHARED},
        {"d/z.yaml": "include: [_site.yaml]\n", "d/_site.yaml": SHARED},
    ],
    ids=["first", "last", "included"],
)
def test_every_job_gets_them_below_its_own_defaults(load_files, files):
    jobs = {
        "d/a.yaml": "jobs:\n" + job("plain") + job("own", "killTimeout: 1, tags: []"),
        "d/b.yaml": "defaults: {killTimeout: 9, tags: [team]}\njobs:\n" + job("team"),
        "d/c.crontab": "0 2 * * * /bin/true\nCRON_TZ=UTC\n0 2 * * * /bin/true\n",
    }
    found = by_name(load_files(jobs | files, path="d"))
    assert {name: (str(j.schedule.zone), j.options.kill_timeout, j.options.tags) for name, j in found.items()} == {
        "plain": ("Asia/Tokyo", 7, ("site",)),
        "own": ("Asia/Tokyo", 1, ()),
        "team": ("Asia/Tokyo", 9, ("site", "team")),
        "c.crontab:1": ("Asia/Tokyo", 7, ("site",)),
        "c.crontab:3": ("UTC", 7, ("site",)),
    }
    assert all(each.options.has_alert for each in found.values())
    assert not found["c.crontab:1"].options.fails_when.produces_stderr


def test_defaults_still_reach_only_their_file(load_files):
    files = {"d/a.yaml": "defaults: {killTimeout: 9}\njobs:\n" + job("a"), "d/b.yaml": "jobs:\n" + job("b")}
    assert [each.options.kill_timeout for each in by_name(load_files(files, path="d")).values()] == [9, 30]


def test_a_move_from_an_included_file_keeps_the_job_set(load_files):
    old = {"a/_common.yaml": SHARED.replace("sharedD", "d"), "a/j.yaml": "include: [_common.yaml]\njobs:\n" + job("a")}
    new = {"b/common.yaml": SHARED, "b/j.yaml": "jobs:\n" + job("a")}
    assert load_files(old, path="a").config.job_set_id == load_files(new, path="b").config.job_set_id


def test_values_are_expanded_once_and_paths_start_at_their_file(load_files, tmp_path):
    shared = "sharedDefaults: {env_file: site.env, shell: $$x, description: '$${A} ${A}', killTimeout: '${N}'}\n"
    files = {"d/a.yaml": "include: [sub/s.yaml]\njobs:\n" + job("a"), "d/sub/s.yaml": shared, "d/sub/site.env": "B=1"}
    options = load_files(files, path="d", environ={"A": "x", "N": "4"}).config.jobs[0].options
    assert (options.description, options.shell, options.kill_timeout) == ("${A} x", "$$x", 4)
    assert options.env_file == str(tmp_path / "d/sub/site.env")


def test_a_calendar_reaches_a_crontab(load_files):
    shared = "sharedDefaults: {except: [off]}\ncalendars: {off: {ranges: [1970-01-01 1970-01-02]}}\n"
    [line] = load_files({"d/a.crontab": "0 2 * * * /bin/true\n", "d/s.yaml": shared}, path="d").config.jobs
    assert line.schedule.next_after(0) == 26 * 3600


@pytest.mark.parametrize("jobs", [{"d/a.yaml": "jobs:\n" + job("a") + job("b")}, {"d/a.cron": "@daily /bin/true\n"}])
@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ("timezone: Mars/Base", "sharedDefaults.timezone"),
        ("user: no-such-user", "sharedDefaults.user"),
        ("killTimeout: soon", "sharedDefaults.killTimeout"),
        ("command: work", "sharedDefaults.command"),
        ("except: [none]", "sharedDefaults.except[0]"),
        ("[a]", "sharedDefaults"),
    ],
)
def test_a_mistake_is_reported_once_where_it_is_written(load_files, errors, jobs, keys, path):
    result = load_files({"d/s.yaml": f"sharedDefaults:\n  {keys}\n", **jobs}, path="d")
    assert [(file, key) for file, _, key in errors(result)] == [("d/s.yaml", path)]


def test_a_second_section_is_refused(load_files):
    [finding] = load_files({"d/a.yaml": SHARED, "d/b.yaml": SHARED}, path="d").findings
    assert finding.file.endswith("b.yaml")
    assert "a.yaml:1 already" in finding.message


@pytest.mark.parametrize(
    ("alert", "keys", "is_named"),
    [
        (MAIL, "", True),
        (MAIL, "onFailure: {report: {mail: {from: cron@example.org, to: ''}}}", True),
        (MAIL, f"onFailure: {MAIL}", False),
        (MAIL, "alert: {enabled: false}", False),
        (MAIL, "enabled: false", False),
        (MAIL, "monitor: {url: {value: 'https://example.org/ping'}}", False),
        (MAIL.replace("ops@example.org", "''"), "", False),
    ],
)
def test_jobs_without_an_alert_are_named_if_others_have_one(load_files, alert, keys, is_named):
    files = {"d/a.yaml": f"defaults: {{alert: {alert}}}\njobs:\n" + job("a")}
    files["d/b.yaml"] = "jobs:\n" + job("b", keys) + job("c", keys)
    messages = [finding.message for finding in load_files(files, path="d").findings]
    assert messages == ["other jobs have an alert, but nobody is told of a failure of b, c"] * is_named


@pytest.mark.parametrize(
    ("name", "text", "is_named"),
    [
        ("root", "# edit me\nMAILTO=ops\n0 2 * * * backup\n", True),
        ("jobs.txt", "@daily backup\n", True),
        ("_root", "0 2 * * * backup\n", False),
        ("app.crontab.bak", "0 2 * * * backup\n", False),
        ("app.env", "A=1\nB=2\n", False),
        ("token", "1234 5678\n", False),
        ("numbers", "1 2 3 4 5 6\n", False),
        ("included", "0 2 * * * /bin/true\n", False),
    ],
)
def test_an_ignored_crontab_is_named(load_files, name, text, is_named):
    files = {"d/a.yaml": "include: [included]\n", "d/included": "", f"d/{name}": text}
    findings = load_files(files, path="d").findings
    assert [(f.file.endswith(name), f"{name}.crontab" in f.hint) for f in findings] == [(True, True)] * is_named
