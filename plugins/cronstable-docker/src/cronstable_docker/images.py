"""Pulls images, with the credentials in Docker's own configuration."""

import base64
import json
import os
import re
from collections.abc import Mapping
from functools import partial
from typing import Final

import anyio
import msgspec
from msgspec import Struct

from cronstable.api import Host, Seconds, StartRefused, read_text_file
from cronstable_docker.address import get_config_folder
from cronstable_docker.client import TIMEOUT, Engine, Refusal, decode
from cronstable_docker.objects import Item, Message

HUB: Final = "https://index.docker.io/v1/"
"""The name under which Docker stores the credentials of Docker Hub."""
STALL_TIMEOUT: Final[Seconds] = 1800.0
"""How long a pull may report no progress. Podman reports none during a layer."""
HELPER_TIMEOUT: Final[Seconds] = 30.0
_HUB_NAMES: Final = ("docker.io", "index.docker.io", "registry-1.docker.io")
_ASK_HELPER: Final = 'printf %s "$1" | "$0" get 2>/dev/null'
"""A helper reads the registry from standard input, which the host's processes do not have."""


class _Login(Struct):
    auth: str = ""
    username: str = ""
    password: str = ""
    identitytoken: str = ""
    registrytoken: str = ""


class _DockerConfig(Struct, rename="camel"):
    auths: dict[str, _Login] | None = None
    creds_store: str | None = None
    cred_helpers: dict[str, str] | None = None


class _HelperAnswer(Struct, rename="pascal"):
    username: str
    secret: str


class NoCredentials(Exception):
    """The credentials cannot be read. The text has no secret."""


def split_image(image: str) -> tuple[str, str, str]:
    """Return an image's registry, its name, and its digest or tag. Without a tag, the engine would pull all tags."""
    name, _, digest = image.partition("@")
    tag = "latest"
    if ":" in name.rpartition("/")[2]:
        name, _, tag = name.rpartition(":")
    first, slash, _ = name.partition("/")
    looks_like_host = re.search("[.:A-Z]", first) or first == "localhost"
    registry = first if slash and looks_like_host else HUB
    return _normalise(registry), name, digest or tag


def _normalise(registry: str) -> str:
    name = registry.rpartition("://")[2].partition("/")[0]
    return HUB if name in _HUB_NAMES else name


async def read_credentials(registry: str, environ: Mapping[str, str], host: Host) -> dict[str, str]:
    """Return the fields of ``X-Registry-Auth``, which are none without a login. Raise ``NoCredentials``."""
    path = os.path.join(get_config_folder(environ), "config.json")
    try:
        text = await host.threads.run(partial(read_text_file, path), timeout=TIMEOUT, lane="cronstable-docker")
        config = msgspec.json.decode(text.strip() or "{}", type=_DockerConfig)
        logins = {_normalise(name): login for name, login in (config.auths or {}).items()}
        stored = _parse_login(logins.get(registry, _Login()))
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise NoCredentials(f"{path} cannot be read: {error.strerror or 'no answer in time'}") from None
    except ValueError:
        raise NoCredentials(f"{path} is not a valid Docker configuration") from None
    helpers = {_normalise(name): helper for name, helper in (config.cred_helpers or {}).items()}
    helper = helpers.get(registry, config.creds_store)
    return (await _ask_helper(helper, registry, host) if helper else {}) or stored


def _parse_login(login: _Login) -> dict[str, str]:
    fields = msgspec.structs.asdict(login)
    if auth := fields.pop("auth"):
        fields["username"], _, fields["password"] = base64.b64decode(auth).decode().partition(":")
    return {key: value for key, value in fields.items() if value}


async def _ask_helper(helper: str, registry: str, host: Host) -> dict[str, str]:
    program = f"docker-credential-{helper}"
    try:
        end = await host.processes.run(["/bin/sh", "-c", _ASK_HELPER, program, registry], timeout=HELPER_TIMEOUT)
        if end.exit_code == 127:
            raise NoCredentials(f"{program} is not on the daemon's PATH")
        if end.exit_code != 0 and b"credentials not found" in end.output:
            return {}
        answer = msgspec.json.decode(end.output, type=_HelperAnswer)
    except OSError, ValueError:
        raise NoCredentials(f"{program} gave no credentials; try `echo {registry} | {program} get`") from None
    if answer.username == "<token>":
        return {"identitytoken": answer.secret}
    return {"username": answer.username, "password": answer.secret} if answer.secret else {}


async def ensure_image(engine: Engine, image: str, policy: str, environ: Mapping[str, str], host: Host) -> None:
    """Pull the image if the policy asks for that. Raise ``StartRefused`` if it cannot be had."""
    if policy != "always" and await engine.get(f"/images/{image}/json", Item) is not None:
        return
    if policy == "never":
        raise StartRefused(f"the engine has no image {image}, and `pull_policy` is never")
    registry, name, tag = split_image(image)
    credentials, remark = {}, ""
    try:
        credentials = await read_credentials(registry, environ, host)
    except NoCredentials as error:
        # A public image needs none.
        remark = f"; it was tried without a login, because {error}"
    header = base64.urlsafe_b64encode(json.dumps(credentials | {"serveraddress": registry}).encode()).decode()
    engine.hide([header, *(value for key, value in credentials.items() if key != "username")])
    host.log.info("docker: pulling %s", image)
    try:
        failure = await _pull(engine, name, tag, {"X-Registry-Auth": header} if credentials else {})
    except Refusal as refusal:
        failure = str(refusal)
    if failure:
        raise StartRefused(f"cannot pull {image}: {failure}{remark}")


async def _pull(engine: Engine, name: str, tag: str, headers: Mapping[str, str]) -> str | None:
    """Return the reason if the pull fails. The engine sends it as a line of a response with status 200."""
    with anyio.move_on_after(STALL_TIMEOUT) as stall:
        async with engine.open("POST", "/images/create", None, headers, fromImage=name, tag=tag) as response:
            errors = []
            async for line in response.read_lines():
                stall.deadline = anyio.current_time() + STALL_TIMEOUT
                if line.strip() and (error := decode(line, Message).error):
                    errors.append(error)
            return engine.quote(errors[0]) if errors else None
    return f"no progress for {STALL_TIMEOUT:g} s"
