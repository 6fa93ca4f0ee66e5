"""``cronstable health`` names a store that the node cannot reach."""

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import StateStatus
from cronstable_daemon.cli.remote.health import health_command

pytestmark = pytest.mark.anyio

WARNING = "is ready, but no contact with the state store (postgres)"


@pytest.mark.parametrize(
    ("error", "options", "code", "printed"),
    [
        (None, ["--strict"], 0, "ready\n"),
        ("password sesame is wrong", [], 0, "ready\n"),
        ("password sesame is wrong", ["--strict"], 1, ""),
        ("password sesame is wrong", ["--strict", "--wait", "1"], 1, ""),
    ],
)
async def test_only_strict_fails_and_readyz_keeps_its_answer(host, serve, port, error, options, code, printed):
    host.set(state=error and StateStatus("postgres", None, error))
    arguments = [*options, "--url", f"http://127.0.0.1:{port}"]
    async with serve() as call:
        result = await anyio.to_thread.run_sync(lambda: CliRunner().invoke(health_command, arguments))
        reply = await call("GET", "/readyz")
    assert (result.exit_code, result.stdout, WARNING in result.stderr) == (code, printed, bool(error))
    assert "sesame" not in result.output
    assert (reply.status, reply.json) == (200, {"status": "ready"})
