"""Runs a command in a QEMU guest, whose kernel has an NFS server and client.

The guest has no network device, and sees this machine's files read-only. Its processor is emulated, so it needs no KVM.
"""

import os
import shlex
import subprocess
import sys
import sysconfig
from pathlib import Path

KERNEL = os.environ.get("CRONSTABLE_GUEST_KERNEL", "linux-image-amd64")
"""The Debian package that depends on the guest's kernel."""
_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
TOOLS = Path(os.environ.get("CRONSTABLE_HOST_TOOLS") or _CACHE / "cronstable" / "hosts" / KERNEL)
MODULES = "veth bridge overlay crc32c_generic ext4 nfsd nfsv3 nfsv4 nf_tables"
INIT = """
export PATH=/usr/sbin:/usr/bin
mount -t proc none /proc
mount -t sysfs none /sys
ln -s /proc/self/fd /dev/fd
modprobe --dirname {tools} --all {modules}
modprobe --dirname {tools} brd rd_nr=1 rd_size=1048576
cd {directory}
{command}
echo $? >/media/code
busybox poweroff -f -n
"""


def install():
    subprocess.run([Path(__file__).with_name("install.sh"), TOOLS, KERNEL], check=True)


def compile_modules():
    """Write the bytecode of the sources and libraries. The guest cannot, so each daemon would compile for minutes."""
    project = Path(__file__).parents[2]
    sources = [project / "cronstable", project / "cronstable_daemon", *project.glob("plugins/*/src")]
    # Some libraries ship files that do not compile.
    subprocess.run([sys.executable, "-m", "compileall", "-qq", *sources, sysconfig.get_path("purelib")], check=False)


def run(command, scratch, timeout):
    """Return the command's exit code, or None if the guest has crashed. Its output goes to standard output."""
    compile_modules()
    paths = {"tools": shlex.quote(str(TOOLS)), "directory": shlex.quote(str(Path.cwd()))}
    (scratch / "init").write_text(INIT.format(modules=MODULES, command=shlex.join(command), **paths))
    qemu = [
        *("qemu-system-x86_64", "-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio", "-m", "3G"),
        *("-kernel", TOOLS / "kernel", "-initrd", TOOLS / "initrd"),
        *("-append", "console=ttyS0 quiet panic=-1 mitigations=off norandmaps"),
        *("-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"),
        *("-virtfs", f"local,path={scratch},mount_tag=story,security_model=none"),
    ]
    subprocess.run(qemu, stdin=subprocess.DEVNULL, timeout=timeout, check=True)
    code = scratch / "code"
    return int(code.read_text()) if code.exists() else None
