"""Schedules, validation and the job-set ID."""

import random
import subprocess
import sys

import cronstable_flow
import pytest
from cronstable_flow.graph import sort_jobs

from cronstable.api import ConfigFragment, definitions, hookimpl
from cronstable.config import format_findings
from cronstable.plugin import manager
from cronstable.plugin.discovery import DiscoveredPlugin
from cronstable.testing.admission import NOW

A, B = "a, schedule: '0 2 * * *'", "b, schedule: '0 2 * * *'"
POOLS = "pools: {database: {limit: 2}}"
EVERY = "clusterPolicy: EveryNode"


def list_times(job):
    return job.schedule.fires(NOW, NOW + 10**8, 5)


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ("schedule: 'H H * * *'", None),
        ("schedule: '0 2 * * *', timezone: Europe/Berlin", "0 2 * * *"),
        ("schedule: {every: 90m}", "every 90m"),
        ("schedule: ['@reboot', '0 2 * * *', '0 9 * * *']", "0 2 * * *; 0 9 * * *"),
        ("schedule: {cron: 'H 2 * * *', until: 2030-01-01}", None),
    ],
)
def test_descendants_take_the_times_in_any_order(load_jobs, keys, text):
    result = load_jobs("c, after: [b, a]", f"a, {keys}", "b, after: a")
    assert result.findings == ()
    c, a, b = result.config.jobs
    assert list_times(c) == list_times(b) == list_times(a) != ()
    assert (c.schedule.text, c.schedule.reboot) == (text or a.schedule.resolved, False)
    assert "H" not in c.schedule.text
    assert (c.options.timezone, c.options.calendars) == (a.options.timezone, a.options.calendars)


@pytest.mark.parametrize(
    ("top", "jobs"),
    [
        ("", ["a, schedule: '@daily'", "b, schedule: '0 0 * * *', timezone: UTC", "c, after: [a, b]"]),
        ("", [A, "c, after: [a, a]"]),
        ("", [f"{A}, after: []", f"{B}, after: null, pool: null"]),
        ("", [A, f"{B}, after: a"]),
        ("", [A, f"b, after: a, {EVERY}", "c, after: a, clusterPolicy: PreferLeader"]),
    ],
)
def test_what_is_accepted_without_a_finding(load_jobs, top, jobs):
    assert format_findings(load_jobs(*jobs, top=top).findings) == ""


@pytest.mark.parametrize(
    ("top", "jobs", "line", "words"),
    [
        ("", ["a, after: c", "b, after: a", "c, after: b", "d, after: c"], 3, "each other: a -> c -> b -> a; remove"),
        ("", [f"{A}, after: a"], 3, "waits for itself: a -> a"),
        ("", ["a, after: b, enabled: false", "b, after: a"], 4, "b -> a -> b"),
        (
            "",
            ["orders, schedule: '@daily'", "b, after: [Order]"],
            4,
            "after[0]  unknown job `Order`; did you mean `orders`?",
        ),
        ("", [A, B, "c, after: 'a, b'"], 5, "write a list: `after: [a, b]`"),
        ("", [A, "b, after: [a, {job: a, when: failure}]"], 4, "after[1].job  `a` is listed twice"),
        ("", [A, "b, after: {job: a, when: failed}"], 4, "did you mean `failure`?  [cronstable-flow]"),
        ("", [A, "b, after: [{job: a, when: failed}]"], 4, "did you mean `failure`?  [cronstable-flow]"),
        ("", [A, f"{B}, dependsOn: a"], 4, "did you mean `after`?"),
        ("", [A, f"b, after: [{'a, ' * 101}]"], 4, "at most 100 item(s)"),
        ("", [A, "b, after: []"], 4, "`schedule` is missing"),
        ("defaults: {after: a}", [A], 1, "`after` cannot be set in `defaults`"),
        (
            "",
            [A, "b, schedule: '0 3 * * *'", "c, after: [a, b]"],
            5,
            "`0 2 * * *` in UTC, but `b` is due at `0 3 * * *`",
        ),
        ("", [A, f"{B}, timezone: Asia/Tokyo", "c, after: [a, b]"], 5, "in Asia/Tokyo; give the parents one schedule"),
        ("", ["a, schedule: 'H H * * *'", "b, schedule: 'H H * * *'", "c, after: [a, b]"], 5, "times differ"),
        ("", ["a, schedule: '@reboot'", "b, after: a", "c, after: b"], 4, "`a` is `@reboot`, so it has no occurrence"),
        ("", ["a, schedule: '@manual'", f"{B}, after: a"], 4, "`a` is `@manual`"),
        ("", [A, "b, schedule: ['@reboot', '0 2 * * *'], after: a"], 4, "remove `@reboot` or `after`"),
        ("", ["a, after: z, enabled: false", f"{B}, after: a"], 4, "the disabled job `a` has a mistake"),
        (POOLS, [f"{A}, pool: databse"], 3, "unknown pool `databse`; did you mean `database`?"),
        (
            "defaults: {pool: p}",
            [A, B],
            1,
            "defaults.pool  unknown pool `p`; define it under the top-level key `pools`",
        ),
        ("pools: {p: {limit: 0}}", [f"{A}, pool: p"], 1, "must be at least 1"),
        ("pools: {p: {limit: 1, maxWaitSeconds: 0}}", [A], 1, "must be more than 0"),
        ('pools: {"a\\nb": {limit: 1}}', [A], 1, "printable characters"),
    ],
)
def test_what_is_refused_with_one_error(load_jobs, top, jobs, line, words):
    errors = [finding for finding in load_jobs(*jobs, top=top).findings if finding.severity == "error"]
    assert [finding.line for finding in errors] == [line], format_findings(errors)
    assert words in format_findings(errors)


RETRY = "onFailure: {retry: {maximumRetries: 3, initialDelay: 60, maximumDelay: 60, backoffMultiplier: 1}}"


@pytest.mark.parametrize(
    ("top", "jobs", "words"),
    [
        ("", [f"{A}, enabled: false", "b, after: a"], "advisory: `a` is disabled, so this job is always skipped"),
        (POOLS, [A], "pools.database  note: no job uses this pool; write `pool: database` in jobs"),
        ("", [A, "b, after: z, enabled: false"], "advisory: unknown job `z` (the job is disabled)"),
        ("", [A, "b, schedule: '@hourly', after: a"], "advisory: without a `state` section"),
        ("", [A, "b, schedule: '@manual', after: a"], "advisory: has no effect on a `@manual` job"),
        ("", [A, "b, after: a, timezone: Asia/Tokyo"], "advisory: has no effect, because the job takes its parents'"),
        ("defaults: {startingDeadlineSeconds: 60}", [A, "b, after: a"], "advisory: job `b` is missed unless"),
        (
            "",
            [A, "b, after: a, startingDeadlineSeconds: 60"],
            "note: job `b` is missed unless its parents end within 60",
        ),
        ("", ["a, schedule: '* * * * *'", f"b, after: a, {RETRY}"], "the next occurrence cuts the retries short"),
    ],
)
def test_what_is_accepted_with_one_warning(load_jobs, top, jobs, words):
    result = load_jobs(*jobs, top=top)
    assert (result.config is not None, len(result.findings)) == (True, 1), format_findings(result.findings)
    assert words in format_findings(result.findings)


def test_a_default_pool_limits_every_job_that_does_not_opt_out(load_jobs):
    rules = load_jobs(A, f"{B}, pool: null", top=f"{POOLS}\ndefaults: {{pool: database}}").config.rules
    assert (list(rules.by_job), rules.limits) == (["a"], {"database": 2})


def test_long_chains_and_cycles_need_no_recursion(load_jobs):
    chain = [f"j{i}, after: j{i + 1}" for i in range(2000)]
    assert load_jobs(*chain, "j2000, schedule: '@daily'").config.jobs[0].schedule.text == "@daily"
    (finding,) = load_jobs(*chain, "j2000, after: j0").findings
    assert finding.message.endswith("j18 -> j19 -> (1981 more) -> j0")


@pytest.mark.parametrize("seed", range(30))
def test_jobs_are_sorted_unless_they_lie_in_or_below_a_cycle(seed):
    rng, names = random.Random(seed), "abcdefghij"
    parents = {name: rng.sample(f"{names}xyz", rng.choice([0, 1, 1, 2])) for name in names}
    above = {name: set(direct) for name, direct in parents.items()}
    for _ in names:
        above = {name: found.union(*(above.get(each, ()) for each in found)) for name, found in above.items()}
    looping = {name for name in names if name in above[name]}
    order, cycles = sort_jobs(parents)
    assert sorted(order) == [name for name in names if not above[name] & looping]
    assert all(above[name].isdisjoint(order[i:]) for i, name in enumerate(order))
    assert bool(cycles) == bool(looping)
    assert all(cycle[i] in parents[cycle[i - 1]] for cycle in cycles for i in range(len(cycle)))


def test_the_id_follows_the_settings_and_not_their_spelling(load_jobs):
    def identify(after="[a, b]", pool="limit: 2", more=""):
        jobs = (A, B, f"c, after: {after}, pool: p")
        return load_jobs(*jobs, top=f"pools: {{p: {{{pool}}}{more}}}").config.job_set_id

    same = identify("[b, {job: a, when: success}]"), identify(pool="limit: 2, maxWaitSeconds: null")
    assert {*same, identify(more=", unused: {limit: 1}")} == {identify()}
    others = identify("a"), identify("[b, {job: a, when: always}]"), identify(pool="limit: 3")
    assert len({identify(), *others, identify(pool="limit: 2, maxWaitSeconds: 5")}) == 5


def test_the_definition_of_a_child_has_its_times_parents_and_limit(load_jobs):
    config = load_jobs(f"{A}, timezone: Asia/Tokyo", "b, after: a, pool: database", top=POOLS).config
    assert list(definitions(config.jobs))[1][1].keys == {
        "command": "x",
        "schedule": "0 2 * * *",
        "timezone": "Asia/Tokyo",
        "after": ["a"],
        "pool": "database",
        "pools": {"database": {"limit": 2}},
    }


@pytest.mark.parametrize("path", ["jobs[].pool", "jobs[].pool.size", "pools", "pools.size", "jobs[].after"])
def test_another_plugin_cannot_take_a_key(load_jobs, monkeypatch, path):
    class Other:
        @hookimpl
        def cronstable_config_fragments(self):
            yield ConfigFragment(id="urn:acme", schemas={path: {"examples": ["x"]}})

    found = [
        DiscoveredPlugin(manager.PluginInfo(name, f"cronstable-{name}", "1", name, builtin=False), namespace=hooks)
        for name, hooks in (("acme", Other()), ("flow", cronstable_flow))
    ]
    builtins = [each for each in manager.discover(frozenset()) if each.plugin.builtin]
    monkeypatch.setattr(manager, "discover", lambda *_, **__: [*builtins, *found])
    plugins = manager.load_plugins({})
    (warning,) = plugins.list_warnings()
    assert f"cannot be used: the configuration key {path!r} belongs to cronstable-flow" in warning
    config = load_jobs(A, "b, after: a, pool: database", top=POOLS, plugins=plugins).config
    assert "b" in config.rules.by_job


def test_a_configuration_without_the_keys_imports_no_rule(tmp_path):
    (tmp_path / "jobs.yaml").write_text("jobs: [{name: a, command: x, schedule: '@daily'}]")
    code = (
        "import sys; from cronstable.config import load; from cronstable.plugin.manager import load_plugins\n"
        "assert load(sys.argv[1], plugins=load_plugins({}), environ={}, hostname='h', now=0).config\n"
        "print([name for name in sys.modules if name.startswith('cronstable_flow') or 'validation.admission' in name])"
    )
    done = subprocess.run(
        [sys.executable, "-c", code, tmp_path / "jobs.yaml"], capture_output=True, text=True, check=True
    )
    assert done.stdout == "['cronstable_flow']\n"
