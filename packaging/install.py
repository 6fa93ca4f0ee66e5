"""Installs or upgrades cronstable from this checkout. `make install` calls it, and passes its variables on.

Each installation is a new environment, and a link names the one in use. So a failed upgrade changes nothing, and a
running daemon goes on importing its own version. docs/reference/packages.md describes the variables.
"""

import fcntl
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from importlib.metadata import Distribution, distributions
from pathlib import Path

REPO = Path(__file__).resolve().parents[1]
DEFAULT_PLUGINS = ("fs", "logs", "flow", "calendars", "notify-webhook")
SERVICE_CONFIG = Path("/etc/cronstable.d")
UNIT = Path("/etc/systemd/system/cronstable.service")
NEEDRESTART_EXEMPTION = Path("/etc/needrestart/conf.d/cronstable.conf")
OWN_PREFIX = "install-"
"""The beginning of the names of the environments that this script creates, and may remove."""


class Failure(Exception):
    """The installation cannot go on. The text has the remedy."""


@dataclass(frozen=True)
class Layout:
    """The two links of an installation: to the environment in use, and to its command."""

    current: Path
    command: Path

    @property
    def versions(self) -> Path:
        return self.current.with_name("cronstable-versions")

    @property
    def is_made_by_hand(self) -> bool:
        return self.current.exists() and not self.current.is_symlink()


SYSTEM = Layout(Path("/opt/cronstable"), Path("/usr/local/bin/cronstable"))
"""The layout that the systemd unit and the Ansible role use."""


def choose_layout(variables: Mapping[str, str]) -> Layout:
    if variables.get("DESTDIR"):
        raise Failure("DESTDIR is not supported, because an environment cannot move; use PREFIX or `make dist`")
    if os.geteuid() == 0 and not variables.get("PREFIX"):
        return SYSTEM
    prefix = Path(variables.get("PREFIX") or "~/.local").expanduser().resolve()
    return Layout(prefix / "lib/cronstable", prefix / "bin/cronstable")


# -- what to install --------------------------------------------------------------------------------------------------


def list_requirements(variables: Mapping[str, str], current: Path) -> list[str]:
    """Return pip's arguments. Where a variable is not given, the installation in use decides."""
    folders = [str(path) for path in current.glob("lib/*/site-packages")]
    installed = {parse_name(each.name): each for each in distributions(path=folders)}
    projects = [REPO, *choose_plugins(variables.get("PLUGINS"), installed)]
    requirements = add_extras(projects, variables.get("EXTRAS"), installed)
    if "PACKAGES" in variables:
        return requirements + shlex.split(variables["PACKAGES"])
    own = {"cronstable", "pip", "setuptools", *os.listdir(REPO / "plugins")}
    others = [each for name, each in installed.items() if name not in own]
    # pip writes this file for a package that was named in its command, and not for a dependency.
    return requirements + [find_source(each) for each in others if each.read_text("REQUESTED") is not None]


def parse_name(requirement: str) -> str:
    name = re.split(r"[^\w.-]", requirement)[0]
    return re.sub(r"[_.]", "-", name.lower())


def parse_choices(variable: str, text: str, known: Sequence[str]) -> list[str]:
    names = [name.removeprefix("cronstable-") for name in text.replace(",", " ").split()]
    if names == ["all"]:
        return list(known)
    if unknown := [name for name in names if name not in known]:
        raise Failure(f"{variable}: there is no '{unknown[0]}'; choose from: {' '.join(known)}")
    return names


def choose_plugins(text: str | None, installed: Mapping[str, Distribution]) -> list[Path]:
    folders = sorted(path.parent for path in REPO.glob("plugins/*/pyproject.toml"))
    if text is None and "cronstable" in installed:
        return [folder for folder in folders if folder.name in installed]
    known = {folder.name.removeprefix("cronstable-"): folder for folder in folders}
    names = DEFAULT_PLUGINS if text is None else parse_choices("PLUGINS", text, list(known))
    return [folder for name, folder in known.items() if name in names]


def read_extras(project: Path) -> dict[str, set[str]]:
    """Return the packages of each extra that is meant for users."""
    extras = tomllib.loads((project / "pyproject.toml").read_text("utf-8"))["project"].get("optional-dependencies", {})
    return {name: set(map(parse_name, needs)) for name, needs in extras.items() if name != "test"}


def add_extras(projects: Sequence[Path], text: str | None, installed: Mapping[str, Distribution]) -> list[str]:
    known = {name: needs for project in projects for name, needs in read_extras(project).items()}
    if text is None:
        chosen = [name for name, needs in known.items() if needs <= installed.keys()]
    else:
        chosen = parse_choices("EXTRAS", text, list(known))
    requirements = []
    for project in projects:
        extras = ",".join(name for name in read_extras(project) if name in chosen)
        requirements.append(f"{project}[{extras}]" if extras else str(project))
    return requirements


def find_source(package: Distribution) -> str:
    """Return the requirement for a package that the user has added, from the origin that pip has recorded (PEP 610)."""
    origin = json.loads(package.read_text("direct_url.json") or "{}")
    if not origin:
        # It may have come from a private index. The public one may have a stranger's package of that name.
        if any(group.startswith("cronstable") for group in package.entry_points.groups):
            raise Failure(f"the source of the plugin {package.name} is unknown; name it in PACKAGES")
        return f"{package.name}=={package.version}"
    url = origin["url"]
    if vcs := origin.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    if "subdirectory" in origin:
        url += f"#subdirectory={origin['subdirectory']}"
    return f"{package.name} @ {url}"


# -- installing -------------------------------------------------------------------------------------------------------


def run(*command: str | Path, remedy: str) -> str:
    """Return a command's output. If it fails, raise ``Failure`` with that output and the remedy."""
    # With PYTHONPATH, pip would take packages outside the environment for installed.
    environ = {key: value for key, value in os.environ.items() if not key.startswith(("PYTHON", "CRONSTABLE"))}
    done = subprocess.run(command, env=environ, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise Failure(f"{done.stdout}{done.stderr}{remedy}")
    return done.stdout.strip()


def find_process(environment: Path) -> str | None:
    """Return the id of a process that runs the environment's Python."""
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # The process has ended.
            if file.read_bytes().startswith(os.fsencode(environment / "bin/python")):
                return file.parent.name
    return None


def check_replaceable(layout: Layout) -> None:
    current, command = layout.current, layout.command
    if (current / ".complete").exists():
        raise Failure(f"the Ansible role manages {current}; upgrade with its playbook")
    if current.exists() and not (current / "pyvenv.cfg").exists():
        raise Failure(f"{current} is not a Python environment; move it, or set PREFIX")
    if command.exists() and command.resolve() != (current / "bin/cronstable").resolve():
        raise Failure(f"{command} belongs to another installation; uninstall that, or set PREFIX")
    # Such a process imports through the link, so it would mix two versions.
    if process := find_process(current):
        raise Failure(f"process {process} runs {current}/bin/python; stop it for this upgrade")


def build(environment: Path, requirements: Sequence[str]) -> None:
    run(sys.executable, "-m", "venv", environment, remedy="install Python's venv module, as in python3.15-venv")
    pip = ("-m", "pip", "install", "--quiet", "--disable-pip-version-check")
    remedy = (
        "pip has failed. After a conflict, name in PACKAGES a release of each added package that allows this version.\n"
        "Otherwise check the network, and name an added package in PACKAGES if its source has moved."
    )
    run(environment / "bin/python", *pip, *requirements, remedy=remedy)
    # After a power cut, the link must not lead to empty files.
    with suppress(Failure, FileNotFoundError):  # Only Linux has this option.
        run("sync", "-f", environment, remedy="")


def check_service_config(old: Path, new: Path) -> None:
    """Refuse an upgrade after which the service could not start, for example without one of its plugins."""
    validate = ("--validate-config", "-c", str(SERVICE_CONFIG))
    try:
        run(old / "bin/cronstable", *validate, remedy="")
    except Failure, OSError:
        return  # There is no configuration, or it needs the service's variables.
    run(new / "bin/cronstable", *validate, remedy=f"the new version refuses {SERVICE_CONFIG}; correct it or PLUGINS")


def replace_link(link: Path, target: Path) -> None:
    new = link.with_name(".cronstable.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(link)


def switch(layout: Layout, environment: Path) -> None:
    replace_link(layout.command, layout.current / "bin/cronstable")
    if layout.is_made_by_hand:
        moved = layout.current.rename(tempfile.mkdtemp(prefix="by-hand-", dir=layout.versions))
        print(f"the earlier environment is now {moved}")
    replace_link(layout.current, environment)


def remove_unused(layout: Layout, previous: Path) -> None:
    """Remove this script's environments, except the current one, the previous one, and those that a process runs."""
    kept = {layout.current.resolve(), previous}
    for environment in layout.versions.glob(f"{OWN_PREFIX}*"):
        if environment.resolve() not in kept and not find_process(environment):
            shutil.rmtree(environment, ignore_errors=True)


def install(layout: Layout, requirements: Sequence[str]) -> str:
    """Install a new environment, and switch to it if it works. Return its version."""
    layout.command.parent.mkdir(parents=True, exist_ok=True)
    layout.versions.mkdir(parents=True, exist_ok=True)
    with (layout.versions / ".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure("another `make install` is running; wait for it") from None
        previous = layout.current.resolve()
        environment = Path(tempfile.mkdtemp(prefix=OWN_PREFIX, dir=layout.versions))
        try:
            environment.chmod(0o755)
            build(environment, requirements)
            remedy = "the new version does not start; check the state of this checkout"
            run(environment / "bin/cronstable", "plugins", remedy=remedy)
            version = run(environment / "bin/cronstable", "--version", remedy=remedy)
            if layout == SYSTEM:
                check_service_config(previous, environment)
        except BaseException:
            shutil.rmtree(environment, ignore_errors=True)
            raise
        switch(layout, environment)
        remove_unused(layout, previous)
    return version


# -- what to type next ------------------------------------------------------------------------------------------------


def print_next_steps(layout: Layout, *, is_upgrade: bool) -> None:
    found = shutil.which("cronstable")
    if found is None or not layout.command.samefile(found):
        print("\nPut it first on your PATH, also in your shell's profile:")
        print(f'  export PATH={shlex.quote(str(layout.command.parent))}:"$PATH"')
    if is_upgrade:
        print("\nA running daemon keeps its version until you restart it.")
    else:
        print("\nRun a first job, and open the dashboard at the address that `init` prints:")
        print("  cronstable init ~/jobs\n  cronstable -c ~/jobs")
    if layout == SYSTEM:
        print_service_steps()


def print_service_steps() -> None:
    packaged = REPO / "packaging/systemd" / UNIT.name
    if not UNIT.exists():
        print("\nTo run it as a service, continue with docs/install/one-machine.md.")
    else:
        print("\nRestart the service:\n  sudo systemctl restart cronstable")
        if UNIT.read_bytes() != packaged.read_bytes():
            print(f"{UNIT} differs from {packaged}, and was left as it is.")
        if not NEEDRESTART_EXEMPTION.exists():
            print("\nKeep needrestart from restarting the service at each update of a library:")
            print(f"  sudo install -D -m 644 packaging/needrestart/cronstable.conf {NEEDRESTART_EXEMPTION}")
    python = Path(sys.executable).resolve()
    if not all(folder.stat().st_mode & 0o001 for folder in python.parents):
        print(f"\nOther users cannot run {python}. For a service, install again with a PYTHON outside a home folder.")


def main(variables: Mapping[str, str]) -> None:
    layout = choose_layout(variables)
    check_replaceable(layout)
    requirements = list_requirements(variables, layout.current)
    is_upgrade = layout.current.exists()
    print(f"installing into {layout.current}; this can take a minute", flush=True)
    version = install(layout, requirements)
    plugins = [Path(each).name for each in requirements if Path(each).parent == REPO / "plugins"]
    print(f"installed cronstable {version} as {layout.command}, with {', '.join(plugins) or 'no plugins'}")
    print_next_steps(layout, is_upgrade=is_upgrade)


if __name__ == "__main__":
    os.umask(0o022)  # The service's user must be able to read what root installs.
    try:
        main(os.environ)
    except PermissionError as error:
        sys.exit(f"make install: {error.filename}: {error.strerror}; use sudo, or set PREFIX")
    except (Failure, OSError, ValueError) as error:
        sys.exit(f"make install: {error}\nNothing was installed, and an earlier installation stays in use.")
    except KeyboardInterrupt:
        sys.exit(130)
