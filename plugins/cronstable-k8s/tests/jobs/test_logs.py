"""The copy of a log is whole, or the run's end says why it may not be."""

import socket

import pytest
from cronstable_k8s import official_client
from cronstable_k8s.jobs.log_position import LogPosition
from cronstable_k8s.jobs.log_streams import open_log_streams
from cronstable_k8s.settings import KubernetesSettings

from cronstable.api import RunEnd

BURST = b"%0999d\n" % 0 * 300


@pytest.fixture
def plane():
    return None


async def begin(world, **section):
    run, pod = await world.start(**section), await world.find_pod()
    world.kubelet.write(pod, b"begun")
    world.kubelet.start(pod)
    await world.until(lambda: run.output["stdout"])
    return run, pod


@pytest.mark.parametrize("pause", [1, 200])
def test_a_follower_that_keeps_up_gets_a_rotated_log_whole_and_in_few_pieces(play, pause):
    @play
    async def _(world):
        run, pod = await begin(world, command="export")
        for _ in range(2):
            world.kubelet.write(pod, BURST)
            world.kubelet.rotate(pod)
            await world.sleep(pause)
        world.kubelet.finish(pod)
        assert (await world.wait_for_end(run), run.output["stdout"]) == (RunEnd(), b"begun\n" + 2 * BURST)
        assert run.writes < 10


@pytest.mark.parametrize("later", [b"", b"last\n"])
def test_a_rotation_during_an_outage_is_named(play, later):
    @play
    async def _(world):
        run, pod = await begin(world)
        with world.outage():
            world.kubelet.write(pod, b"lost")
            await world.sleep(0.1)
            world.kubelet.rotate(pod)
        await world.finish(run.handle, 0, later)
        assert "rotated the log before the lines after 20" in (await world.wait_for_end(run)).missing_output
        assert run.output["stdout"] == b"begun\n" + later


def test_a_follower_that_falls_behind_by_a_file_says_so(play):
    @play
    async def _(world):
        run, pod = await begin(world)
        run.delay = 15
        for _ in range(2):
            world.kubelet.write(pod, BURST)
            world.kubelet.rotate(pod)
            await world.sleep(10)
            run.delay = 0
        await world.finish(run.handle, 0, b"last")
        assert "fell behind" in (await world.wait_for_end(run)).missing_output
        assert run.output["stdout"] == b"begun\n" + BURST + b"last\n"


def test_a_stream_that_stays_on_a_rotated_file_is_opened_again(play):
    @play
    async def _(world):
        run, pod = await world.start(), await world.find_pod()
        run.delay = 0.5
        world.kubelet.write(pod, BURST)
        world.kubelet.start(pod)
        await world.until(lambda: run.writes)
        for _ in range(2):
            world.kubelet.rotate(pod)
            world.kubelet.write(pod, b"more")
            await world.sleep(10)
        world.kubelet.finish(pod)
        assert (await world.wait_for_end(run), run.output["stdout"]) == (RunEnd(), BURST + b"more\nmore\n")


@pytest.mark.parametrize(("command", "seconds"), [("export", 1), (["export"], 20)])
@pytest.mark.parametrize("is_rotated", [False, True])
def test_a_late_follower_notices_a_missing_start(play, command, seconds, is_rotated):
    @play
    async def _(world):
        run, pod = await begin(world, command=command)
        await world.sleep(seconds)
        if is_rotated:
            world.kubelet.rotate(pod)
        await world.finish(run.handle, 0, b"last")
        assert bool((await world.wait_for_end(world.follow(run.handle))).missing_output) == is_rotated


def test_a_log_that_cannot_be_read_is_named(play):
    async def scenario(world):
        run = await world.start()
        await world.finish(run.handle, 0, b"one")
        assert 'cannot get resource "pods/log"' in (await world.wait_for_end(run)).missing_output

    play(scenario, edit_role=("pods/log", "other"))


def test_a_second_answer_adds_only_new_lines_wherever_the_first_broke():
    times = (2, 1, 3, 3, 5, 4)
    log = b"".join(b"2027-01-15T08:00:00.00000000%dZ line %d\n" % (at, i) for i, at in enumerate(times))
    for size in range(len(log)):
        position = LogPosition()
        lines = position.take(log[:size])
        position.begin_answer()
        lines += position.take(log[: size // 2]) + position.take(log[size // 2 :])
        assert (lines, position.has_met_last) == ([b"line %d" % i for i in range(6)], True)


@pytest.mark.anyio
async def test_a_quiet_stream_is_probed_before_a_firewall_forgets_it(monkeypatch, free_ports):
    url, options = f"http://127.0.0.1:{free_ports(1)[0]}", {}
    monkeypatch.setattr(socket.socket, "setsockopt", lambda self, level, name, value: options.update({name: value}))
    with pytest.raises(ConnectionResetError):
        async with open_log_streams() as logs, logs.stream("GET", url, timeout=60):
            pass
    assert options[socket.SO_KEEPALIVE]
    assert options[socket.TCP_KEEPIDLE] < 120


@pytest.mark.slow
def test_the_official_client_probes_its_connections_too(play):
    @play
    async def _(world):
        client = official_client.make(KubernetesSettings(kubeconfig=str(world.kubeconfig)), lambda paths: None)
        assert (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1) in client.pool.connection_pool_kw["socket_options"]
