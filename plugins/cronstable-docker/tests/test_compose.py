"""A job gets the container, the volume and the network that real Compose gives a service."""

import json
import runpy
from pathlib import Path

import pytest

from cronstable.api import RunEnd, StartRefused

pytestmark = [pytest.mark.anyio, pytest.mark.integration]
ENGINES = runpy.run_path(str(Path(__file__).with_name("engines.py")))
NEW = {"image": ENGINES["IMAGE"], "pull_policy": "never"}
IDLE = {"image": ENGINES["IMAGE"], "command": ["/bin/sleep", "9999"]}
VOLUMES = {
    "plain": {},
    "restored": {},
    "named": {"name": "other-name"},
    "external": {"external": True},
    "moved": {"name": "moved-here"},
}


def call(docker, *arguments, stdin=b""):
    done = docker.run(*arguments, stdin=stdin)
    assert done.returncode == 0, done.stderr
    return done.stdout


def compose(docker, document, *arguments):
    return call(docker, "compose", "-f", "-", *arguments, stdin=json.dumps(document).encode())


@pytest.fixture(scope="module")
def docker():
    with ENGINES["run_engine"]("Docker") as docker:
        docker.require_compose()
        docker.add_image()
        # The first two were made by hand. The others are decoys: one that a job has created, and one from an old file.
        for name in ("shop_restored", "external", "restored"):
            call(docker, "volume", "create", name)
        old = ["--label", "com.docker.compose.project=shop", "--label", "com.docker.compose.volume=moved"]
        call(docker, "volume", "create", *old, "shop_moved")
        call(docker, "network", "create", "proxy")
        app = IDLE | {"volumes": [f"{name}:/{name}" for name in VOLUMES], "networks": ["default", "back"]}
        seed = IDLE | {"command": ["touch", "/seed/file"], "volumes": ["/seed"], "network_mode": "none"}
        shop = {"name": "shop", "services": {"app": app, "seed": seed}, "volumes": VOLUMES}
        compose(docker, shop | {"networks": {"back": {"name": "private"}}}, "up", "-d")
        blog = {"name": "blog", "services": {"app": IDLE}}
        compose(docker, blog | {"networks": {"default": {"name": "proxy", "external": True}}}, "up", "-d")
        yield docker


@pytest.fixture
async def node(docker, open_node):
    return await open_node(docker.environ)


@pytest.mark.parametrize("name", VOLUMES)
async def test_a_volume_is_the_one_that_the_service_has(docker, node, name):
    call(docker, "exec", "shop-app-1", "touch", f"/{name}/orders")
    section = NEW | {"project": "Shop", "volumes": [f"{name}:/data"], "network_mode": "none"}
    assert await node.run(**section, command=["ls", "/data"]) == (RunEnd(), {"stdout": b"orders\n"})


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"project": "blog", "volumes": ["plain:/data"]}, "no volume plain in the project blog; .* create blog_plain"),
        ({"volumes": ["named:/data"]}, r"only in Compose projects \(shop\); set `project`"),
    ],
)
async def test_a_missing_volume_is_not_created(docker, node, keys, message):
    before = call(docker, "volume", "ls", "-q")
    with pytest.raises(StartRefused, match=message):
        await node.run(**NEW, **keys, command=":")
    assert call(docker, "volume", "ls", "-q") == before


async def test_volumes_come_from_a_service_that_has_ended(docker, node):
    call(docker, "wait", "shop-seed-1")
    section = NEW | {"project": "shop", "volumes_from": ["seed:ro"], "network_mode": "none"}
    assert await node.run(**section, command=["ls", "/seed"]) == (RunEnd(), {"stdout": b"file\n"})


@pytest.mark.parametrize(
    ("keys", "network"),
    [
        ({"project": "shop"}, "shop_default"),
        ({"project": "shop", "networks": ["back"]}, "private"),
        ({"project": "shop", "networks": ["proxy"]}, "proxy"),
        ({"project": "blog"}, "proxy"),
        ({"project": "absent"}, "bridge"),
    ],
)
async def test_a_network_is_the_one_that_the_service_has(docker, node, keys, network):
    handle = await node.runner(**NEW, **keys, command=":").start(node.request())
    assert [*docker.inspect(handle)["NetworkSettings"]["Networks"]] == [network]


async def test_a_service_is_its_replica_with_the_lowest_number(docker, node):
    labels = {"com.docker.compose.project": "many", "com.docker.compose.service": "web"}
    labels["com.docker.compose.version"] = "2.26.1"
    # A container of `docker run` has the labels of an image that Compose has built.
    docker.add_container("by-hand", labels)
    for number in ("10", "2"):
        docker.add_container(f"many-web-{number}", labels | {"com.docker.compose.container-number": number})
    result = await node.run(service="web", project="many", command=["cat", "/etc/hostname"])
    assert result == (RunEnd(), {"stdout": b"many-web-2\n"})


async def test_a_container_that_only_inherits_the_labels_of_its_image_is_no_replica(docker, node):
    labels = "LABEL com.docker.compose.project=blog com.docker.compose.service=app"
    call(docker, "import", "--change", labels, "-", "blog-app", stdin=ENGINES["build_layer"]())
    call(docker, "run", "-d", "--name", "a-stray", "--network", "none", "blog-app", "/bin/sleep", "9999")
    _, output = await node.run(service="app", project="blog", command=["cat", "/etc/hostname"])
    assert output["stdout"].decode().strip() == docker.inspect("blog-app-1")["Config"]["Hostname"]
