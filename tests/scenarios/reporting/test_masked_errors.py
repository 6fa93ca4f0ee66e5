"""What a reporter prints is masked like the output of a job, in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import NotDelivered, StartRun
from tests.daemons import REPORT, Fleet, Node, virtual
from tests.masks import delete_after_load

SECRET = "xoxb-5512  Qm9vaw7hZk"


class Refusing(Node):
    async def send(self, message):
        raise NotDelivered(self.fleet.error)


async def fail_report(error, tmp_path, *, source="inherited", is_removed=False, is_unread=False):
    """Return what the log and the API show of a reporter's error."""
    (file := tmp_path / "secret").write_text(SECRET)
    keys = {
        "inherited": {},
        "variable": {"environment": [{"key": "API_KEY", "value": SECRET}]},
        "file": {"environment": [{"key": "PLAIN", "fromFile": str(file)}]},
    }[source]
    fleet = Fleet({"name": "job", "command": "true", "schedule": "@manual", "onFailure": REPORT, **keys}, lasts=1)
    fleet.node_class, fleet.error, fleet.failing = Refusing, error, {"job"}
    fleet.environ = {"CHAT_TOKEN": SECRET} if source == "inherited" else {}
    async with fleet.running():
        if is_unread:
            delete_after_load(fleet, file)
        node = await fleet.start()
        await node.do(StartRun("job"))
        await anyio.sleep(0.5)
        if is_removed:
            file.unlink()
        await anyio.sleep(10)
        (logged,), (shown,) = node.logged("could not be told"), node.snapshot().undelivered
        assert logged.endswith(f"could not be told: {shown.error}")
        return shown.error


@pytest.mark.parametrize("source", ["inherited", "variable", "file"])
@virtual
async def test_each_kind_of_secret_is_masked(tmp_path, source):
    error = f"refused {SECRET}\n+ curl -H 'Bearer \x1b[1m{SECRET}\x1b[0m'\n https://chat.example/hook/abc\n"
    shown = "refused [redacted]: + curl -H 'Bearer [redacted]' https://chat.example/***"
    assert await fail_report(error, tmp_path, source=source) == shown


@pytest.mark.parametrize(
    ("quoted", "shown"),
    [(f"{SECRET}{'.' * 242}", f"edacted]{'.' * 242}"), (f"{SECRET[7:]}{' ' * 4000}failed", "failed")],
    ids=["by-the-daemon", "in-the-programs-output"],
)
@virtual
async def test_no_cut_leaves_a_part_of_a_secret(tmp_path, quoted, shown):
    assert await fail_report(f"exit 1\n{quoted}", tmp_path) == f"exit 1: {shown}"


@virtual
async def test_a_part_of_a_guess_is_not_confirmed(tmp_path):
    guesses = f"{SECRET[-6:]} or {SECRET[:6]}"
    assert await fail_report(f"exit 1\n{guesses}", tmp_path) == f"exit 1: {guesses}"


@virtual
async def test_the_secret_of_a_deleted_file_is_still_masked(tmp_path):
    assert await fail_report(f"exit 1\n{SECRET}", tmp_path, source="file", is_removed=True) == "exit 1: [redacted]"


@virtual
async def test_the_output_is_withheld_if_a_secret_has_never_been_read(tmp_path):
    shown = await fail_report(f"exit 1\n{SECRET}", tmp_path, source="file", is_unread=True)
    assert shown == f"exit 1: its output is withheld, because {tmp_path}/secret cannot be read"
