"""The SSH runners of the last release and of the work tree take over each other's runs on a real sshd."""

import runpy
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from cronstable.api import RunEnd, RunnerUnavailable
from tests.conftest import LAST_RELEASE

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

CONFTEST = str(Path(__file__).parents[2] / "plugins/cronstable-ssh/tests/conftest.py")
CURRENT = runpy.run_path(CONFTEST)
WAIT = "touch began; until [ -e go ]; do sleep 0.1; done"


def unload_plugin():
    return {name: sys.modules.pop(name) for name in [*sys.modules] if name.startswith("cronstable_ssh")}


@pytest.fixture(scope="module", params=[LAST_RELEASE])
def released(request, export_release):
    """The same test support, on the plugin of a release."""
    source, current = export_release(request.param) / "plugins/cronstable-ssh/src", unload_plugin()
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(source)
            support = runpy.run_path(CONFTEST)
        assert Path(sys.modules["cronstable_ssh.runner"].__file__).is_relative_to(source)
        return support
    finally:
        unload_plugin()
        sys.modules.update(current)


@pytest.fixture
async def site(released):
    """A node of a release, a current one, and their target."""
    with CURRENT["TARGETS"]["open_targets"]() as targets:
        old, new = released["Node"](targets), CURRENT["Node"](targets)
        async with (
            released["open_logins"](old.host, old.environ) as old.logins,
            CURRENT["open_logins"](new.host, new.environ) as new.logins,
        ):
            yield old, new, targets.add("db1")


@pytest.mark.parametrize("order", [1, -1], ids=["upgrade", "downgrade"])
async def test_a_run_is_found_followed_and_removed(site, order):
    old, new, db1 = site
    first, second = (old, new)[::order]
    request = first.request()
    _, handle = await first.start(db1, f"echo private; {WAIT}; echo oops >&2; exit 3", request)
    await first.logins.close_all()
    assert await second.runner().find(request.occurrence) == handle
    assert await new.runner().is_run_alive(handle)
    (db1.home / "go").touch()
    assert await second.follow(second.runner(), handle) == (RunEnd(3), {"stdout": b"private\n", "stderr": b"oops\n"})
    await new.runner().discard_output(handle)
    end, output = await old.follow(old.runner(), handle)
    assert (end, b"private" in output["stdout"], bool(output["stderr"])) == (RunEnd(3), False, True)


@pytest.mark.parametrize("order", [1, -1], ids=["upgrade", "downgrade"])
async def test_a_cancel_ends_all_steps(site, order):
    old, new, db1 = site
    first, second = (old, new)[::order]
    command = f"setsid sh -c 'trap \"\" TERM; {WAIT}'; :"
    _, handle = await first.start(db1, command, first.request(options={"kill_timeout": 3}))
    await second.runner().cancel(handle, 3)
    end, _ = await second.follow(second.runner(), handle)
    assert (end.exit_code, end.interrupted, db1.find("began")) == (143, True, [])


async def test_the_start_and_the_end_of_a_long_output_are_read_as_by_the_release(site, monkeypatch):
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", float("inf"))
    old, new, _ = site
    handle = await old.runner("echo first; head -c 17000000 /dev/zero; echo last").start(old.request())
    await old.follow(old.runner(), handle, defaultdict(bytearray))  # The kept parts change until the run has ended.
    end, output = await new.follow(new.runner(), handle, defaultdict(bytearray))
    assert (end.exit_code, bool(end.missing_output)) == (0, True)
    assert (output["stdout"][:6], output["stdout"][-5:]) == (b"first\n", b"last\n")
    _, expected = await old.follow(old.runner(), handle, defaultdict(bytearray))
    assert len(output["stdout"]) == len(expected["stdout"])


@pytest.mark.parametrize("released", ["2.6.0"], indirect=True)
async def test_a_long_output_of_2_6_is_read_whole(site, monkeypatch):
    monkeypatch.setattr("cronstable.process.transfer_limit.MAX_LAG", float("inf"))
    old, new, _ = site
    handle = await old.runner("head -c 17000000 /dev/zero").start(old.request())
    end, output = await new.follow(new.runner(), handle, defaultdict(bytearray))
    assert (end, len(output["stdout"])) == (RunEnd(), 17_000_000)


@pytest.mark.parametrize("order", [1, -1], ids=["upgrade", "downgrade"])
async def test_a_night_is_found_and_runs_once(site, order):
    old, new, db1 = site
    first, second = (old, new)[::order]
    request = new.request_night("production", "run-1")
    _, handle = await first.start(db1, f"{WAIT}; echo done", request)
    with pytest.raises(RunnerUnavailable, match="another daemon"):
        await second.runner().start(new.request_night("production", "run-2"))
    found = await second.runner().find(request.occurrence)
    (db1.home / "go").touch()
    for each in (handle, found):
        assert await second.follow(second.runner(), each) == (RunEnd(), {"stdout": b"done\n"})
