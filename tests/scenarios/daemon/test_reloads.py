"""Whole daemons that watch real files. A check without a signal applies only what somebody meant."""

import json
import shutil
import struct
import zoneinfo

import anyio
import pytest

from cronstable.config import load, zones
from cronstable_daemon.lifecycle import reload
from tests.daemons import DUE, Fleet, virtual

HOUR, DAY = 3600, 86_400
ZONE = "Test/Zone"
CLUSTER = "cluster: {backend: filesystem, filesystem: {path: /leases}, catchUp: {window: 150}}\n"
STATE = "state: {path: /state}\n"
WEB = "web: {listen: ['http://127.0.0.1:1']}\n"


def jobs(*names, schedule="0 8 * * *", **keys):
    """Return a file of jobs. By default they are due once a day, at ``DUE``."""
    listed = [{"name": name, "command": "true", "schedule": schedule, **keys} for name in names]
    return f"jobs: {json.dumps(listed)}\n"


class _Service:
    async def run(self, host, *, task_status):
        task_status.started()
        await anyio.sleep_forever()


class _Node(Fleet.node_class):
    def make_service(self, provided, settings, host):
        if provided.descriptor.section == "web":
            return _Service()
        return super().make_service(provided, settings, host)


class Site(Fleet):
    """A fleet whose daemons load ``entry`` in the directory ``root``."""

    node_class = _Node

    def __init__(self, root, files, entry="", at=DUE - 100, **keys):
        super().__init__(at=at, **keys)
        self.root, self.files, self.entry = root / "conf", files, entry
        self.restore()

    def restore(self):
        self.root.mkdir(exist_ok=True)
        for name, text in self.files.items():
            (self.root / name).unlink(missing_ok=True)
            self.write(name, text)

    def write(self, name, text):
        (self.root / name).write_text(text)

    def load(self, hostname):
        path, now = str(self.root / self.entry), self.clock.now().wall
        return load(path, plugins=self.plugins, environ=self.environ, hostname=hostname, now=now)

    def list_starts(self):
        return [(start.job, start.at - DUE) for start in self.starts]


def describe(node):
    now = node.snapshot()
    return now.cluster_configured, now.state is not None, sorted(now.jobs)


def get_error(node):
    health = node.snapshot().reload
    assert health.ok == (health.error is None)
    return health.error


def make_dangling(path):
    path.unlink()
    path.symlink_to("absent")


ACCIDENTS = {
    "empty": lambda path: path.write_text(""),
    "white space": lambda path: path.write_text(" \n\n"),
    "comments": lambda path: path.write_text("# Managed by a tool\n"),
    "gone": lambda path: path.unlink(),
    "dangling": make_dangling,
}
LAYOUTS = {
    "cluster": ({"x.yaml": CLUSTER, "jobs.yaml": jobs("job")}, ""),
    "state": ({"x.yaml": STATE, "jobs.yaml": jobs("job")}, ""),
    "web": ({"x.yaml": WEB, "jobs.yaml": jobs("job")}, ""),
    "only jobs": ({"x.yaml": jobs("job"), "state.yaml": STATE}, ""),
    "crontab": ({"x.crontab": "0 8 * * * true\n"}, ""),
    "single file": ({"x.yaml": STATE + jobs("job")}, "x.yaml"),
    "included": ({"x.yaml": STATE, "main.yaml": "include: [x.yaml]\n" + jobs("job")}, "main.yaml"),
    "including": ({"x.yaml": "include: [_state.yaml]\n", "_state.yaml": STATE, "jobs.yaml": jobs("job")}, ""),
}


@pytest.mark.rotate("layout")
@pytest.mark.parametrize("accident", ACCIDENTS)
@pytest.mark.parametrize("layout", LAYOUTS)
@virtual
async def test_an_empty_or_missing_file_changes_nothing_and_is_told_until_it_is_back(tmp_path, layout, accident):
    files, entry = LAYOUTS[layout]
    async with Site(tmp_path, files, entry).running() as site:
        node = await site.start()
        before, path = describe(node), site.root / next(iter(files))
        ACCIDENTS[accident](path)
        await site.wait_until(10)
        assert str(path) in get_error(node)
        assert (describe(node), [at for _, at in site.list_starts()]) == (before, [0])
        site.restore()
        await site.wait_until(60)
        assert (describe(node), get_error(node)) == (before, None)


@pytest.mark.parametrize("is_made_again", [False, True])
@virtual
async def test_a_directory_that_is_removed_and_copied_again_costs_nothing(tmp_path, is_made_again):
    async with Site(tmp_path, {"a.yaml": jobs("a"), "b.yaml": jobs("b")}).running() as site:
        node = await site.start()
        shutil.rmtree(site.root)
        if is_made_again:
            site.root.mkdir()
        await site.wait_until(10)
        assert get_error(node)
        site.restore()
        await site.wait_until(60)
        assert (site.list_starts(), get_error(node)) == ([("a", 0), ("b", 0)], None)


@virtual
async def test_a_follower_with_an_empty_cluster_file_starts_nothing_until_a_signal(tmp_path):
    files = {"cluster.yaml": CLUSTER, "jobs.yaml": jobs("job", schedule="* * * * *")}
    async with Site(tmp_path, files, election="scripted").running() as site:
        node = await site.start("b")
        site.write("cluster.yaml", "")
        await site.wait_until(200)
        site.write("jobs.yaml", jobs("job", "new", schedule="* * * * *"))
        await site.wait_until(610)
        assert "cluster.yaml is empty, so this node would leave the cluster" in get_error(node)
        assert (site.starts, len(node.logged("is not reloaded"))) == ([], 1)
        await node.reload()
        await site.wait_until(670)
        assert (site.list_starts(), get_error(node)) == ([("job", 660), ("new", 660)], None)


@virtual
async def test_the_repetition_of_a_failed_signal_is_no_signal(tmp_path):
    async with Site(tmp_path, {"state.yaml": STATE, "jobs.yaml": jobs("job")}).running() as site:
        node = await site.start()
        site.write("jobs.yaml", "jobs: 7\n")
        await node.reload()
        site.restore()
        site.write("state.yaml", "")
        await site.wait_until(70)
        assert "would drop the state store" in get_error(node)
        assert describe(node) == (False, True, ["job"])


@virtual
async def test_the_weekly_load_of_calendars_is_no_signal(tmp_path, monkeypatch):
    monkeypatch.setattr(reload, "CALENDAR_REFRESH", 300)
    text = "calendars: {far: {dates: ['2027-08-01']}}\n" + jobs("job", **{"except": ["far"]})
    async with Site(tmp_path, {"web.yaml": WEB, "jobs.yaml": text}).running() as site:
        node = await site.start()
        site.write("web.yaml", "")
        await site.wait_until(300)
        assert node.snapshot().reload.at > DUE + 200
        assert "would close its web API" in get_error(node)


@pytest.mark.parametrize("back_at", [-1, 30, None])
@virtual
async def test_an_emptied_file_keeps_its_jobs_until_the_next_check(tmp_path, back_at):
    async with Site(tmp_path, {"a.yaml": jobs("a"), "b.yaml": jobs("b")}).running() as site:
        node = await site.start()
        await site.wait_until(-5)
        site.write("b.yaml", "")
        await site.wait_until(back_at or 30)
        assert back_at == -1 or "b.yaml is empty" in get_error(node)
        if back_at is not None:
            site.restore()
        await site.wait_until(60)
        assert site.list_starts() == [("a", 0), ("b", 0)]
        assert (describe(node)[2], get_error(node)) == (["a"] if back_at is None else ["a", "b"], None)


def swap_config_map(site):
    for version, text in (("v1", jobs("b")), ("v2", jobs("c"))):
        (site.root / version).mkdir()
        (site.root / version / "b.yaml").write_text(text)
    (site.root / "b.yaml").unlink()
    (site.root / "b.yaml").symlink_to("..data/b.yaml")
    (site.root / "..data").symlink_to("v2")


def include_new_file(site):
    site.write("_c.yaml", jobs("c"))
    site.write("b.yaml", "include: [_c.yaml]\n")


EDITS = {
    "new job": (lambda site: site.write("b.yaml", jobs("b", "c")), "abc"),
    "new file": (lambda site: site.write("c.yaml", jobs("c")), "abc"),
    "new include": (include_new_file, "ac"),
    "removed file": (lambda site: (site.root / "b.yaml").unlink(), "a"),
    "jobs commented out": (lambda site: site.write("b.yaml", "# " + jobs("b")), "a"),
    "no jobs left": (lambda site: [site.write(name, "jobs: []\n") for name in ("a.yaml", "b.yaml")], ""),
    "renamed file": (lambda site: (site.root / "state.yaml").rename(site.root / "store.yaml"), "ab"),
    "ConfigMap": (swap_config_map, "ac"),
}


@pytest.mark.parametrize("edit", EDITS)
@virtual
async def test_an_edit_just_before_the_check_applies_to_the_next_minute(tmp_path, edit):
    change, names = EDITS[edit]
    async with Site(tmp_path, {"a.yaml": jobs("a"), "b.yaml": jobs("b"), "state.yaml": STATE}).running() as site:
        node = await site.start()
        await site.wait_until(-2.1)
        change(site)
        await site.wait_until(10)
        assert (site.list_starts(), get_error(node)) == ([(name, 0) for name in names], None)


@pytest.mark.parametrize(("rest", "is_kept"), [("", False), (STATE, True)])
@virtual
async def test_an_edit_removes_a_section_unless_the_rest_of_the_file_follows(tmp_path, rest, is_kept):
    async with Site(tmp_path, {"a.yaml": jobs("a") + STATE}).running() as site:
        node = await site.start()
        await site.wait_until(-3)
        site.write("a.yaml", jobs("a"))
        await site.wait_until(2)
        assert describe(node) == (False, True, ["a"])
        if rest:
            site.write("a.yaml", jobs("a") + rest)
        await site.wait_until(10)
        assert (describe(node), get_error(node)) == ((False, is_kept, ["a"]), None)


@pytest.mark.parametrize("name", ["a.yaml", "new.yaml", "_included.yaml"])
@virtual
async def test_a_growing_file_applies_only_when_it_is_whole(tmp_path, name):
    async with Site(tmp_path, {"a.yaml": jobs("a")}).running() as site:
        node = await site.start()
        await site.wait_until(-4.2)
        if name == "_included.yaml":
            site.write("b.yaml", "include: [_included.yaml]\n")
        for count in range(1, 11):
            site.write(name, jobs(*"0123456789"[:count]))
            await anyio.sleep(1)
            assert describe(node)[2] == ["a"]
        await site.wait_until(20)
        assert (describe(node)[2][:10], get_error(node)) == (list("0123456789"), None)
        assert site.list_starts() == [("a", 0)]


@pytest.mark.parametrize("signal_at", [None, 0, 40])
@virtual
async def test_files_that_keep_changing_are_told_and_a_signal_applies_them(tmp_path, signal_at):
    async with Site(tmp_path, {"a.yaml": jobs("a")}).running() as site:
        node = await site.start()
        for second in range(-5, 200 if signal_at is None else signal_at + 1):
            await site.wait_until(second + 0.1)
            site.write("a.yaml", f"{jobs('b')}# {second}\n")
        if signal_at is None:
            assert f"keep changing ({site.root / 'a.yaml'})" in get_error(node)
            assert describe(node)[2] == ["a"]
            await site.wait_until(250)
        else:
            await node.reload()
        assert (describe(node)[2], get_error(node)) == (["b"], None)


@virtual
async def test_other_files_in_the_directory_do_not_delay_an_edit(tmp_path):
    async with Site(tmp_path, {"a.yaml": jobs("a")}).running() as site:
        await site.start()
        await site.wait_until(-5)
        site.write("a.yaml", jobs("b"))
        for second in range(-5, 5):
            await site.wait_until(second)
            site.write(f"{second}.log", "text")
        assert site.list_starts() == [("b", 0)]


# -- time zones -------------------------------------------------------------------------------------------------------


@pytest.fixture
def set_offset(tmp_path, monkeypatch):
    """Return a function that installs ``ZONE`` with a fixed offset in seconds. It begins as UTC."""

    def install(offset):
        head = b"TZif" + bytes(16) + struct.pack(">6l", 0, 0, 0, 0, 1, 4)
        (tmp_path / ZONE).write_bytes(head + struct.pack(">lbb", offset, 0, 0) + b"LOC\0")

    (tmp_path / ZONE).parent.mkdir()
    install(0)
    monkeypatch.setattr(zones, "_known", {})
    original = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([str(tmp_path), *original])
    yield install
    zoneinfo.reset_tzpath(original)
    zoneinfo.ZoneInfo.clear_cache(only_keys=[ZONE])


ZONED = {
    "timezone": {"a.yaml": jobs("job", schedule="0 12 * * *", timezone=ZONE)},
    "host": {"a.yaml": jobs("job", schedule="0 12 * * *", utc=False)},
    "CRON_TZ": {"a.crontab": f"CRON_TZ={ZONE}\n0 12 * * * true\n"},
    "once": {"a.yaml": jobs("job", schedule={"at": "2027-01-15T12:00"}, timezone=ZONE)},
}


@pytest.mark.parametrize("is_signalled", [False, True])
@pytest.mark.parametrize("form", ZONED)
@virtual
async def test_new_zone_rules_apply_at_the_next_reload(tmp_path, set_offset, form, is_signalled):
    async with Site(tmp_path, ZONED[form]).running() as site:
        site.environ["TZ"] = ZONE
        node = await site.start()
        before = node.snapshot()
        set_offset(HOUR)
        await (node.reload() if is_signalled else site.wait_until(-59))
        after = node.snapshot()
        assert [[*each.next_fires.values()] for each in (before, after)] == [[DUE + 4 * HOUR], [DUE + 3 * HOUR]]
        assert after.job_set_id == before.job_set_id


SETUPS = {
    "alone": ("", {}),
    "state": (STATE, {"state": "local"}),
    "claims": (CLUSTER + STATE, {"election": "claims", "state": "shared"}),
    "log only": (CLUSTER, {"election": "claims"}),
}


@pytest.mark.rotate("setup")
@pytest.mark.parametrize(("offset", "update_at"), [(300, -200), (300, -20), (-300, -20), (-300, 20), (-300, 280)])
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_new_zone_rules_neither_skip_nor_repeat_a_nightly_run(tmp_path, set_offset, setup, offset, update_at):
    sections, keys = SETUPS[setup]
    text = sections + jobs("job", timezone=ZONE, **({"onMissed": "run-all"} if sections else {}))
    async with Site(tmp_path, {"a.yaml": text}, at=DUE + min(update_at, 0) - 30, **keys).running() as site:
        node = await site.start()
        await site.wait_until(update_at)
        set_offset(offset)
        await node.reload()
        await site.wait_until(90 + max(-offset, 0))
        assert node.snapshot().next_fires == {"job": DUE + DAY - offset}
        if sections:
            node.kill()
            node = await site.start(wait=30)
        is_ahead_of_both = offset < 0 and update_at < 0
        assert site.list_starts() == [("job", -offset if is_ahead_of_both else 0)]
        assert not [row for row in node.get_rows() if row.missed]
