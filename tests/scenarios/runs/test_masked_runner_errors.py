"""What a runner says about a run is masked like the run's output, in whole daemons on virtual time."""

from functools import partial

import pytest

from cronstable.api import RunEnd, RunnerUnavailable, StartRefused
from tests.daemons import Fleet, virtual
from tests.scenarios import runners

SECRET = "sesame-5512"
TEXT = f"the server says {SECRET}"


class Quoting(runners.Runner):
    """Quotes the secret at ``engine.point``."""

    async def start(self, request):
        if error := {"refusal": StartRefused, "doubt": RunnerUnavailable}.get(self.engine.point):
            raise error(TEXT)
        return await super().start(request)

    async def follow(self, handle, write):
        if self.engine.point == "outage" and self.engine.now() < 1:
            raise RunnerUnavailable(TEXT)
        await super().follow(handle, write)
        ends = {"failure": RunEnd(1, TEXT), "lost": RunEnd(1, TEXT, lost=True), "gap": RunEnd(1, missing_output=TEXT)}
        return ends.get(self.engine.point, RunEnd())

    async def cancel(self, handle, grace):
        if self.engine.now() < 6:
            raise RunnerUnavailable(TEXT)
        await super().cancel(handle, grace)


@pytest.mark.rotate("source")
@pytest.mark.parametrize("source", ["variable", "file"])
@pytest.mark.parametrize("point", ["refusal", "doubt", "outage", "cancel", "failure", "lost", "gap"])
@virtual
async def test_no_text_of_a_runner_shows_a_secret(tmp_path, point, source):
    (file := tmp_path / "secret").write_text(SECRET)
    variable = {"key": "API_KEY", "value": SECRET} if source == "variable" else {"key": "PLAIN", "fromFile": str(file)}
    limit = 3 if point == "cancel" else 60
    job = runners.make_job("job", lasts=9, environment=[variable], captureStdout=True, executionTimeout=limit)
    fleet = Fleet(job | {"archiveOutput": True}, state="local")
    engine = runners.Engine(fleet)
    engine.point = point
    engine.declare(parse=lambda keys: partial(Quoting, engine, keys), secret_variables=True)
    async with fleet.running():
        node = await fleet.start()
        await fleet.wait_until(20)
        reported = [message.record for message in fleet.messages]
        shown = repr([fleet.get_contents().streams, reported, node.get_rows(), node.logged(""), node.console])
        assert "the server says [redacted]" in shown
        assert SECRET not in shown
