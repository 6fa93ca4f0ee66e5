"""Builds wheels and source archives of the host and all plugins into dist/, and runs a job with them.

It needs only Python. dist/ is replaced only if the job succeeds.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

REPO = Path(__file__).resolve().parents[1]
ENVIRON = {key: value for key, value in os.environ.items() if not key.startswith(("PYTHON", "CRONSTABLE"))}
CONFIG = """\
jobs: [{{name: hello, command: echo hello, schedule: "@yearly"}}]
web: {{listen: ["unix://{socket}"]}}
"""


def run(*command: str | Path) -> str:
    """Return a command's stdout. If it fails, exit with all its output."""
    done = subprocess.run(command, env=ENVIRON, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(map(str, command))} exited with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def create_environment(path: Path, *requirements: str | Path) -> Path:
    """Create a virtual environment with the requirements, and return its bin directory."""
    run(sys.executable, "-m", "venv", path)
    run(path / "bin" / "pip", "install", *requirements)
    return path / "bin"


def check_installation(cronstable: Path, scratch: Path) -> None:
    """Exit unless every plugin loads and a daemon runs a job."""
    for plugin in json.loads(run(cronstable, "plugins", "--json")):
        if not plugin["ok"]:
            sys.exit(f"{plugin['distribution']} does not load: {plugin['error']}")
    config = scratch / "cronstable.yaml"
    config.write_text(CONFIG.format(socket=scratch / "api"))
    with subprocess.Popen([cronstable, "-c", config], cwd=scratch, env=ENVIRON) as daemon:
        try:
            run(cronstable, "health", "-c", config, "--wait", "60")
            run(cronstable, "run", "hello", "-c", config, "--wait")
        finally:
            daemon.terminate()


def main() -> None:
    """Build and check the packages, and move them to dist/."""
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        built = scratch / "dist"
        tools = create_environment(scratch / "tools", "build", "hatchling")
        for project in [REPO, *sorted(path.parent for path in REPO.glob("plugins/*/pyproject.toml"))]:
            print(f"building {project}", flush=True)
            # This builds the wheel from the source archive, which shows that the archive is complete.
            run(tools / "pyproject-build", "--no-isolation", "--outdir", built, project)
        print("installing into an empty environment", flush=True)
        check_installation(create_environment(scratch / "empty", *built.glob("*.whl")) / "cronstable", scratch)
        shutil.rmtree(REPO / "dist", ignore_errors=True)
        shutil.copytree(built, REPO / "dist")
        print(*sorted(f"dist/{path.name}" for path in built.iterdir()), sep="\n")


if __name__ == "__main__":
    main()
