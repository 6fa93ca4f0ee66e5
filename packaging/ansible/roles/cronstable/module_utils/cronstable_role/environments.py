"""Keeps one Python environment for each version. ``/opt/cronstable`` is a link to the one in use."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

from .service import CURRENT, Failure, call, require

VERSIONS = Path("/opt/cronstable-versions")
FOR_CHECK = Path("/opt/cronstable-check")
UNIT = Path("/etc/systemd/system/cronstable.service")
_COMPLETE = ".complete"
_BY_HAND = "by-hand-"


def locate(bundle: str, python: str) -> Path:
    """Return the place of a bundle's environment. A new Python needs a new one."""
    probe = "import sys; assert sys.version_info >= (3, 11); print(sys.implementation.cache_tag)"
    if not shutil.which(python) or (done := call(python, "-c", probe)).returncode:
        raise Failure(f"{python} is not Python 3.11 or newer; install that, and name it in cronstable_python")
    return VERSIONS / f"{bundle}-{done.stdout.strip()}"


def is_installed(environment: Path) -> bool:
    return (environment / _COMPLETE).exists()


def is_current(environment: Path) -> bool:
    return CURRENT.resolve() == environment.resolve()


def install(environment: Path, bundle: str, python: str) -> None:
    """Install the archive that lies in the environment's folder. Ask an index only if its wheels are not enough."""
    archive, wheels = environment / f"{bundle}.zip", environment / "wheels"
    pip = [str(environment / "bin/pip"), "install", "--quiet", "--disable-pip-version-check", "--find-links=."]
    pip += ["--requirement=requirements.txt", "--constraint=constraints.txt"]
    try:
        shutil.unpack_archive(archive, environment)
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


def has_foreign_unit(environment: Path) -> bool:
    """Return True if the node's unit is neither that of the environment in use nor that of ``environment``."""
    packaged = (each / UNIT.name for each in (CURRENT, environment))
    return UNIT.exists() and UNIT.read_bytes() not in [path.read_bytes() for path in packaged if path.exists()]


def adopt() -> Path:
    """Return the environment in use. One that was installed by hand moves, and then works through the link."""
    if CURRENT.is_dir() and not CURRENT.is_symlink():
        CURRENT.symlink_to(CURRENT.rename(tempfile.mkdtemp(prefix=_BY_HAND, dir=VERSIONS)))
    return CURRENT.resolve()


def switch(environment: Path) -> None:
    """Make the next start use an environment and its unit."""
    if (environment / UNIT.name).exists() and not has_foreign_unit(environment):
        Path(shutil.copyfile(environment / UNIT.name, UNIT.with_name(".cronstable.new"))).replace(UNIT)
    link = CURRENT.with_name(".cronstable.new")
    link.unlink(missing_ok=True)
    link.symlink_to(environment)
    link.replace(CURRENT)
    require(call("systemctl", "daemon-reload"))


def remove_older(previous: Path) -> None:
    """Remove the role's environments, except the previous one and the one in use."""
    for path in VERSIONS.iterdir():
        if is_installed(path) and not is_current(path) and path.resolve() != previous:
            (path / _COMPLETE).unlink()
            shutil.rmtree(path)
