"""Packs the wheels, their list and the unit into one archive, which is named after its content."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from ansible import constants
from ansible.errors import AnsibleError
from ansible.plugins.lookup import LookupBase


def call(*command: str | Path, cwd: Path | None = None) -> None:
    done = subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise AnsibleError(f"the wheels could not be built: {done.stdout}{done.stderr}")


def build_wheels(projects: dict[str, Path], names: list[str], folder: Path) -> None:
    """Build the named projects. The build tool is installed once, into the user's cache."""
    if unknown := [name for name in names if name not in projects]:
        known = ", ".join(name.removeprefix("cronstable-") for name in projects if name != "cronstable")
        raise AnsibleError(f"the checkout has no {unknown[0]}; cronstable_plugins can list: {known}")
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    tools = cache / f"cronstable/hatchling-{sys.implementation.cache_tag}"
    if not all((tools / "bin" / name).exists() for name in ("python", "hatchling")):
        call(sys.executable, "-m", "venv", "--clear", tools)
        call(tools / "bin/pip", "install", "--quiet", "hatchling")
    for name in names:
        call(tools / "bin/hatchling", "build", "--target", "wheel", "--directory", folder, cwd=projects[name])


def get_project(wheel: Path) -> str:
    return wheel.name.partition("-")[0].replace("_", "-")


def find_wheel(folder: Path, project: str) -> Path:
    found = [wheel for wheel in folder.glob("*.whl") if get_project(wheel) == project]
    if len(found) != 1:
        raise AnsibleError(f"{folder} has {len(found)} wheels of {project}; cronstable_wheels needs exactly one")
    if not zipfile.is_zipfile(found[0]):
        raise AnsibleError(f"{found[0]} is damaged; build it again")
    return found[0]


def hash_wheel(wheel: Path) -> str:
    """Hash a wheel's code and requirements. Another README or build tool must not restart the nodes."""
    digest = hashlib.sha256(wheel.name.encode())
    with zipfile.ZipFile(wheel) as archive:
        for name in sorted(archive.namelist()):
            content = archive.read(name)
            if name.endswith(".dist-info/METADATA"):
                content = b"\n".join(line for line in content.splitlines() if line.startswith(b"Requires-"))
            if not name.endswith((".dist-info/WHEEL", ".dist-info/RECORD")):
                digest.update(name.encode() + hashlib.sha256(content).digest())
    return digest.hexdigest()


def pack(checkout: Path, folder: Path | None, plugins: list[str], packages: list[str], scratch: Path) -> Path:
    """Return the archive. Without a folder, the wheels are built from the checkout."""
    unit = checkout / "packaging/systemd/cronstable.service"
    if not unit.exists():
        raise AnsibleError(f"{checkout} is not a checkout of cronstable; set cronstable_checkout")
    projects = {"cronstable": checkout, **{path.name: path for path in sorted(checkout.glob("plugins/cronstable-*"))}}
    parts = (plugin.partition("[") for plugin in sorted(plugins))
    extras = {"cronstable": "", **{f"cronstable-{name}": bracket + rest for name, bracket, rest in parts}}
    if folder is None:
        folder = scratch
        build_wheels(projects, list(extras), folder)
    chosen = {name: find_wheel(folder, name) for name in extras}
    libraries = [wheel for wheel in sorted(folder.glob("*.whl")) if get_project(wheel) not in {*projects, *chosen}]
    # An index may have other projects under our names. pip asks it for no name that is tied to a path.
    requirements = "\n".join([*(f"./{wheel.name}{extras[name]}" for name, wheel in chosen.items()), *sorted(packages)])
    constraints = "\n".join(f"{name} @ file:///not-in-cronstable_plugins/{name}" for name in projects.keys() - chosen)
    content = [requirements, unit.read_text(), *map(hash_wheel, chosen.values()), *(each.name for each in libraries)]
    version = chosen["cronstable"].name.split("-")[1]
    bundle = scratch / f"{version}-{hashlib.sha256(' '.join(content).encode()).hexdigest()[:12]}.zip"
    with zipfile.ZipFile(bundle, "w", strict_timestamps=False) as archive:
        archive.write(unit, unit.name)
        archive.writestr("wheels/requirements.txt", requirements)
        archive.writestr("wheels/constraints.txt", constraints)
        for wheel in (*chosen.values(), *libraries):
            archive.write(wheel, f"wheels/{wheel.name}")
    return bundle


class LookupModule(LookupBase):  # type: ignore[misc]  # Ansible has no types
    """``lookup('cronstable_bundle', checkout, ...)`` gives the archive's ``name`` and ``path``."""

    def run(
        self, terms: list[str], variables: object = None, *, folder: str, plugins: list[str], packages: list[str]
    ) -> list[dict[str, str]]:
        if not (isinstance(plugins, list) and isinstance(packages, list)):
            raise AnsibleError("cronstable_plugins and cronstable_packages must be lists, such as [postgres, logs]")
        # Ansible removes this folder when it exits.
        scratch = Path(tempfile.mkdtemp(dir=constants.DEFAULT_LOCAL_TMP))
        bundle = pack(Path(terms[0]).resolve(), Path(folder) if folder else None, plugins, packages, scratch)
        return [{"name": bundle.stem, "path": str(bundle)}]
