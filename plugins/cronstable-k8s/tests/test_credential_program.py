"""The official client with a kubeconfig's credential program, which fails or whose token is refused."""

import json
import os
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import anyio
import pytest
from cronstable_k8s import official_client
from cronstable_k8s.backend import KubernetesElection
from cronstable_k8s.settings import parse

from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.host import FakeHost

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

VERSION = "client.authentication.k8s.io/v1"


class Site:
    """An apiserver that accepts one token, and a program that prints the token in its file, or fails without one."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.accepted, self.hangs_up = folder, "first", False
        self.tokens: list[str] = []
        site = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                site.tokens.append(self.headers.get("Authorization", "anonymous").removeprefix("Bearer "))
                if not site.hangs_up:
                    self.send_response_only(200 if site.tokens[-1] == site.accepted else 401)
                    self.end_headers()

            do_POST = do_GET

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        program = {"apiVersion": VERSION, "command": "sh", "args": ["-c", f"cd {folder}; echo >>calls; cat answer"]}
        config = {
            "current-context": "here",
            "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{self.server.server_port}"}}],
            "users": [{"name": "u", "user": {"exec": program}}],
        }
        (folder / "kubeconfig").write_text(json.dumps(config))
        self.settings = parse({"kubeconfig": str(folder / "kubeconfig")})
        self.now = 0.0
        self.host = FakeHost(VirtualClock(time=lambda: self.now))
        self.host.threads = ThreadLanes()

    @property
    def calls(self) -> int:
        return len((self.folder / "calls").read_text())

    def issue(self, token: str | None, lifetime: float | None = None) -> None:
        status = {"token": token}
        if lifetime is not None:
            expiry = datetime.fromtimestamp(self.host.clock.now().wall + lifetime, UTC)
            status["expirationTimestamp"] = f"{expiry:%FT%TZ}"
        answer = {"apiVersion": VERSION, "kind": "ExecCredential", "status": status}
        (self.folder / "answer").write_text(json.dumps(answer))
        if token is None:
            (self.folder / "answer").unlink()

    async def connect(self) -> None:
        self.transport = await official_client.connect(self.host, self.settings)

    async def post(self) -> int:
        return (await self.transport.request("POST", "/api", timeout=30)).status

    async def watch(self) -> int:
        async with self.transport.stream("/api", timeout=30, duration=30) as stream:
            return stream.status


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    pytest.importorskip("kubernetes.client")
    site = Site(tmp_path)
    site.issue("first")
    threading.Thread(target=site.server.serve_forever, args=(0.01,)).start()
    yield site
    site.server.shutdown()
    site.server.server_close()


@pytest.mark.parametrize("send", [Site.post, Site.watch])
async def test_a_failed_program_runs_again_and_no_request_is_anonymous(site: Site, send) -> None:
    site.issue(None)
    await site.connect()
    with pytest.raises(OSError, match="the credential program sh failed") as caught:
        await send(site)
    assert type(caught.value) is OSError, "the request was certainly not sent"
    site.issue("first")
    site.now += 1
    assert await send(site) == 200
    assert site.tokens == ["first"]


async def test_an_edit_waits_for_a_program_that_fails(site: Site) -> None:
    site.issue(None)
    election = KubernetesElection(site.host.context("kubernetes", site.settings), site.host, site.settings)
    with pytest.raises(OSError, match="the credential program sh failed"):
        await election.rehearse()


async def test_refused_requests_share_one_new_token(site: Site) -> None:
    await site.connect()
    site.accepted = "second"
    site.issue("second")
    async with anyio.create_task_group() as tasks:
        for _ in range(5):
            tasks.start_soon(site.post)
    assert (site.tokens.count("second"), site.calls) == (5, 2)


async def test_a_refused_watch_gets_a_new_token(site: Site) -> None:
    await site.connect()
    site.accepted = "second"
    site.issue("second")
    assert [await site.watch(), await site.watch()] == [401, 200]


async def test_the_old_token_stays_while_the_program_fails(site: Site) -> None:
    await site.connect()
    site.accepted = "none"
    site.issue(None)
    assert await site.post() == 401
    site.accepted = "first"
    assert await site.post() == 200


@pytest.mark.parametrize("lifetime", [300, 30, -10])
async def test_a_short_token_serves_many_requests(site: Site, lifetime: int) -> None:
    # The package compares with the real clock, so the site's clock must show the real time.
    site.now = datetime.now(UTC).timestamp() - site.host.clock.now().wall
    site.issue("first", lifetime)
    await site.connect()
    for _ in range(3):
        site.now += 5
        assert await site.post() == 200
    assert site.calls == 1


async def test_an_expired_token_is_not_sent(site: Site) -> None:
    site.issue("first", 300)
    await site.connect()
    site.now += 300
    site.issue("second", 300)
    await site.post()
    assert site.tokens[0] == "second"


async def test_a_token_is_renewed_before_it_expires_while_requests_go_on(site: Site) -> None:
    site.issue("first", 300)
    await site.connect()
    site.now += 240
    site.issue("second", 300)
    answer = site.folder / "answer"
    text = answer.read_text()
    answer.unlink()
    os.mkfifo(answer)  # The program waits until the test writes its answer.
    before = await site.transport.require_client()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(site.transport.poll_files)
        await until(lambda: site.calls == 2, within=60)
        try:
            assert await site.post() == 200
        finally:
            answer.write_text(text)
        await until(lambda: site.transport._client.value is not before, within=60)
        tasks.cancel_scope.cancel()
    site.accepted = "second"
    assert await site.post() == 200
    assert (site.tokens, site.calls) == (["first", "second"], 2)


async def test_a_lasting_refusal_runs_the_program_less_and_less_often(site: Site) -> None:
    await site.connect()
    site.accepted = "none"
    for _ in range(46):
        assert await site.post() == 401
        site.now += 1
    assert site.calls == 1 + len([0, 1, 3, 7, 15, 30, 45])
    site.accepted = "first"
    assert await site.post() == 200
    site.now += official_client.MAX_LOGIN_PAUSE
    for token in ("second", "third"):
        site.accepted = token
        site.issue(token)
        assert [await site.post(), await site.post()] == [200, 200]
        site.now += 1


async def test_a_lost_answer_is_not_sent_again_but_renews_the_credentials(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(official_client, "FILE_POLL_INTERVAL", 0.01)
    await site.connect()
    site.hangs_up = True
    with pytest.raises(ConnectionResetError):
        await site.post()
    site.hangs_up, site.accepted = False, "second"
    site.issue("second")
    before = await site.transport.require_client()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(site.transport.poll_files)
        await until(lambda: site.transport._client.value is not before, within=60)
        tasks.cancel_scope.cancel()
    assert await site.post() == 200
    assert site.tokens == ["first", "second"]
