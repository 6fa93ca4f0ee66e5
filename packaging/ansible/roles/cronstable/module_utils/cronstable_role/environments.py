"""Keeps one Python environment for each version. ``/opt/cronstable`` is a link to the one in use."""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from pathlib import Path

from .service import CURRENT, Failure, Service, call, require
from .unit import UNIT

VERSIONS = Path("/opt/cronstable-versions")
FOR_CHECK = Path("/opt/cronstable-check")
_COMPLETE = ".complete"
_BY_HAND = "by-hand-"
_RELEASED_UNITS = (
    "c709ae048a2ea059a7d8d3989f7d80235ae70579c434017a666461861550e816",
    "5b3f8611a5d4680353bbff2e57212067d0e21bc559656055fd728d56b0ff688d",
    "6bdba5cfc4bd5a4e53467fda8d51f16ff8c279a4821c1bd9f3c40e49755ebf57",
)
"""The SHA-256 of the units of releases 2.1 to 2.9. An installation by hand keeps no copy to compare its unit with."""


def locate(bundle: str, python: str) -> Path:
    """Return the place of a bundle's environment. A new Python needs a new one."""
    probe = "import sys; assert sys.version_info >= (3, 15); print(sys.implementation.cache_tag)"
    if not shutil.which(python) or (done := call(python, "-c", probe)).returncode:
        remedy = "install that as in docs/reference/packages.md, and name it in cronstable_python"
        raise Failure(f"{python} is not Python 3.15 or newer; {remedy}")
    return VERSIONS / f"{bundle}-{done.stdout.strip()}"


def can_start(environment: Path) -> bool:
    """Return False if the system has replaced or removed the environment's Python."""
    python = environment / "bin/python"
    return python.exists() and call(python, "-Ic", "import cronstable").returncode == 0


def is_installed(environment: Path) -> bool:
    return (environment / _COMPLETE).exists() and can_start(environment)


def find_service(new: Path) -> Service:
    """Return the daemon's unit. Its commands come from the new environment if the one in use cannot start."""
    return Service(environment=CURRENT if can_start(CURRENT) else new)


def has_bundle(bundle: str) -> bool:
    """Return True if the environment in use has this code, with any Python."""
    return CURRENT.resolve().name.startswith(f"{bundle}-")


def describe_bundle(name: str) -> str:
    version, build, *_ = name.split("-")
    return f"{version} (build {build})"


def describe_current() -> str:
    if (CURRENT / _COMPLETE).exists():
        return describe_bundle(CURRENT.resolve().name)
    versions = (path.stem.partition("-")[2] for path in CURRENT.glob("lib/*/site-packages/cronstable-*.dist-info"))
    return f"{next(versions, 'an unknown version')} (installed by hand)"


def is_current(environment: Path) -> bool:
    return CURRENT.resolve() == environment.resolve()


def install(environment: Path, bundle: str, python: str) -> None:
    """Install the archive that lies in the environment's folder. Ask an index only if its wheels are not enough."""
    archive, wheels = environment / f"{bundle}.zip", environment / "wheels"
    pip = [str(environment / "bin/pip"), "install", "--quiet", "--disable-pip-version-check", "--find-links=."]
    pip += ["--requirement=requirements.txt", "--constraint=constraints.txt"]
    try:
        shutil.unpack_archive(archive, environment)
        (environment / _COMPLETE).unlink(missing_ok=True)
        for link in environment.glob("bin/python*"):  # venv would keep the links to a Python that is gone.
            link.unlink()
        require(call(python, "-m", "venv", environment))
        # An installation that was killed may have left half of a package.
        pip.append("--force-reinstall")
        if call(*pip, "--no-index", cwd=wheels).returncode:
            require(call(*pip, cwd=wheels))
    except (Failure, OSError):
        shutil.rmtree(environment)
        raise
    archive.unlink()
    shutil.rmtree(wheels)
    require(call("sync", "--file-system", environment))
    (environment / _COMPLETE).touch()


def find_unit(environment: Path) -> Path:
    """Return the unit to use with an environment: the packaged one, unless someone has edited the node's."""
    new = environment / UNIT.name
    packaged = [*_RELEASED_UNITS, *(_hash(path) for path in (CURRENT / UNIT.name, new) if path.exists())]
    return new if new.exists() and (not UNIT.exists() or _hash(UNIT) in packaged) else UNIT


def _hash(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def adopt() -> Path:
    """Return the environment in use. One that was installed by hand moves, and then works through the link."""
    if CURRENT.is_dir() and not CURRENT.is_symlink():
        CURRENT.symlink_to(CURRENT.rename(tempfile.mkdtemp(prefix=_BY_HAND, dir=VERSIONS)))
    return CURRENT.resolve()


def switch(environment: Path) -> None:
    """Make the next start use an environment and its unit."""
    if (source := find_unit(environment)) != UNIT:
        Path(shutil.copyfile(source, UNIT.with_name(".cronstable.new"))).replace(UNIT)
    link = CURRENT.with_name(".cronstable.new")
    link.unlink(missing_ok=True)
    link.symlink_to(environment)
    link.replace(CURRENT)
    require(call("systemctl", "daemon-reload"))


def remove_older(previous: Path) -> None:
    """Remove the role's environments, except the previous one and the one in use."""
    for path in VERSIONS.iterdir():
        if (path / _COMPLETE).exists() and not is_current(path) and path.resolve() != previous:
            (path / _COMPLETE).unlink()
            shutil.rmtree(path)
