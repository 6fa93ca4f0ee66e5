"""Gives a mount namespace the ``/bin/sh`` and the tools of another kind of Linux. The host's tests use this too."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

UUTILS = Path("/usr/local/lib/cronstable-tests/uutils/bin")


def prepare_system(name, folder, *, is_bare=False):
    """Put a system's programs into a new folder, and return the shell code that mounts it over ``/usr/bin``.

    The machine's other programs stay visible, unless ``is_bare`` is set. Only BusyBox has enough programs for that.
    """
    folder.mkdir()
    folder.chmod(0o755)
    add_programs(name, folder)
    mount = f"mount --rbind '{folder}' /usr/bin"
    if not is_bare:
        link_other_programs(folder)
        mount = f"mount --bind -o ro /usr/bin '{folder}/.machine'; {mount}"
    unshare = find_program("unshare", "util-linux")
    if subprocess.run([unshare, "--mount", "sh", "-ec", mount], capture_output=True).returncode:
        pytest.skip("another /bin/sh needs the right to mount: run pytest with sudo")
    return mount


def add_programs(name, folder):
    if name == "busybox":
        busybox = shutil.copy(find_program("busybox", "busybox-static"), folder)
        for program in subprocess.check_output([busybox, "--list"], text=True).split():
            if program != "busybox":
                (folder / program).symlink_to("busybox")
    elif name == "uutils":
        if not UUTILS.exists():
            pytest.skip("needs uutils: .ci/install-uutils")
        for program in UUTILS.iterdir():
            (folder / program.name).symlink_to(program)
        add_programs("dash", folder)
    else:
        (folder / "sh").symlink_to(find_program(name, name))


def link_other_programs(folder):
    """Link the machine's other programs through the mount point ``.machine``.

    An overlay would hide faults: the daemon takes it for a share, and starts its programs in another way.
    """
    (folder / ".machine").mkdir()
    for name in set(os.listdir("/usr/bin")) - set(os.listdir(folder)):
        program = Path("/usr/bin", name)
        (folder / name).symlink_to(program.readlink() if program.is_symlink() else f".machine/{name}")


def find_program(name, package):
    return shutil.which(name) or pytest.skip(f"needs {name}: apt-get install {package}")
