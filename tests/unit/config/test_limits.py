"""Past a limit, a configuration is refused with a finding."""

import pytest

from cronstable.config import format_findings
from cronstable.config.document import parse
from cronstable.config.limits import MAX_FINDINGS, MAX_INCLUDE_DEPTH, MAX_JOBS, MIN_ALIAS_VALUES


def chain_files(count, times=1):
    files = {f"{i}": f"include: {[i + 1] * times}" for i in range(count)}
    return files | {f"{count}": "defaults: {killTimeout: 1}"}


EXCESSES = {
    "includes are nested more than": lambda: chain_files(MAX_INCLUDE_DEPTH + 1),
    "`defaults` sections": lambda: chain_files(40, times=2),
    "64 levels deep": lambda: {"0": f"a: &a {'[' * 40}{']' * 40}\nb: {'[' * 40}*a{']' * 40}"},
    "aliases expand": lambda: {"0": f"a: &a {'x' * 200_000}\nb: [{'*a,' * 2000}]"},
    f"more than {MAX_JOBS} jobs": lambda: {"0": "@daily a\n" * (MAX_JOBS + 1)},
    f"more than {MAX_FINDINGS} errors": lambda: {"0": f"jobs: [{'a,' * 20_000}]"},
    "the others are not shown": lambda: {"0": "@daily a\n" + "a\n" * 20_000},
    "a NUL character": lambda: {"0": 'include: ["a\\0"]'},
}


@pytest.mark.parametrize("says", EXCESSES)
def test_an_excess_is_refused(load_files, says):
    result = load_files(EXCESSES[says](), path="0")
    assert result.config is None
    assert says in format_findings(result.findings)
    assert len(result.findings) <= MAX_FINDINGS + 1


def test_jobs_are_counted_across_files(load_files, monkeypatch):
    monkeypatch.setattr("cronstable.config.loader.MAX_JOBS", 2)
    files = {"a.cron": "@daily a", "b.yaml": "jobs: [{name: b, command: b, schedule: '@daily'}]"}
    assert len(load_files(files, path=".").config.jobs) == 2
    assert load_files({"c.cron": "@daily c"}, path=".").config is None


def test_includes_at_the_limit_load(load_files):
    assert load_files(chain_files(MAX_INCLUDE_DEPTH), path="0").findings == ()


def test_many_advisories_do_not_refuse_a_file(load_files):
    result = load_files({"crontab": "@daily date +%F\n" * 1100}, path="crontab")
    assert (len(result.config.jobs), len(result.findings)) == (1100, MAX_FINDINGS + 1)


def test_every_job_of_a_large_file_may_merge_a_template():
    job = "- {<<: *a, name: a, command: /usr/bin/backup, schedule: 0 3 * * *}\n"
    assert parse("f", f"a: &a {{b: {[0] * 50}}}\njobs:\n" + job * (MIN_ALIAS_VALUES // 40)).findings == []
