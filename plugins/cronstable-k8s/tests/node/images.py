"""Builds the node's images without a registry.

``busybox:1`` and ``debian:1`` differ in their ``/bin/sh``. The image of cronstable has the Dockerfile's user, folder
and variables. Its Python is this one, which every container gets as read-only mounts below ``/host``.
"""

import hashlib
import io
import json
import subprocess
import sys
import tarfile
from pathlib import Path

USER = 10001
LIBRARIES = str(next(Path("/usr/lib").glob("*-linux-gnu/libc.so.6")).parent)
ZONES = "/usr/share/zoneinfo"
BASE_PREFIX = str(Path(sys.base_prefix).resolve())
"""The interpreter's real folder. With pyenv, ``sys.base_prefix`` can be a link."""
PYTHON_PATH = [path for path in sys.path[1:] if Path(path).is_dir()]
CRONSTABLE = {
    "Entrypoint": ["cronstable"],
    "User": f"{USER}:{USER}",
    "WorkingDir": "/var/lib/cronstable",
    "Env": [
        "PATH=/bin",
        "CRONSTABLE_URL=http://127.0.0.1:8080",
        "STATE_DIRECTORY=/var/lib/cronstable",
        "CRONSTABLE_KEEP_GOING=1",
        "PYTHONPATH=" + ":".join(f"/host{path}" for path in PYTHON_PATH),
        f"LD_LIBRARY_PATH=/host{BASE_PREFIX}/lib",
    ],
}


def list_mounts():
    prefixes = (sys.prefix, BASE_PREFIX)
    paths = {*prefixes, LIBRARIES, ZONES, *(path for path in PYTHON_PATH if not path.startswith(prefixes))}
    bind = {"type": "bind", "options": ["bind", "ro"]}
    return [{"source": path, "destination": f"/host{path}", **bind} for path in sorted(paths)]


def write_images(directory, busybox):
    programs = subprocess.check_output([busybox, "--list"], text=True).split()
    box = {f"bin/{name}": "busybox" for name in programs}
    box |= {"bin/busybox": busybox.read_bytes(), "tmp": 0, "run": 0, "var/run": "/run"}
    debian = box | {
        "bin/sh": Path("/bin/dash").read_bytes(),
        "lib64": f"/host{LIBRARIES}",
        LIBRARIES[1:]: f"/host{LIBRARIES}",
    }
    cronstable = debian | {
        ZONES[1:]: f"/host{ZONES}",
        "bin/python": f"/host{Path(sys.executable).resolve()}",
        "bin/cronstable": f'#!/bin/sh\nexec python /host{sys.prefix}/bin/cronstable "$@"\n'.encode(),
        "etc/passwd": f"cronstable:x:{USER}:{USER}::/var/lib/cronstable:/bin/sh\n".encode(),
        "var/lib/cronstable": USER,
    }
    write_image(directory, "pause", box, {"Entrypoint": ["sleep", "inf"]})
    write_image(directory, "busybox", box, {})
    write_image(directory, "debian", debian, {})
    write_image(directory, "postgres", debian, {"StopSignal": "SIGINT"})
    write_image(directory, "registry.example.com/cronstable", cronstable, CRONSTABLE)


def write_image(directory, name, files, config):
    layer = pack(files)
    image = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/bin"]} | config,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "image.json", "RepoTags": [f"{name}:1"], "Layers": ["layer.tar"]}]
    documents = {"image.json": json.dumps(image).encode(), "manifest.json": json.dumps(manifest).encode()}
    (directory / f"{Path(name).name}.tar").write_bytes(pack({"layer.tar": layer, **documents}))


def pack(entries):
    """Return a tar archive. Bytes make a file, a text makes a link, and a number makes a folder with that owner."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, value in entries.items():
            info = tarfile.TarInfo(name)
            info.mode = 0o1777 if name == "tmp" else 0o755
            if isinstance(value, bytes):
                info.size = len(value)
            elif isinstance(value, str):
                info.type, info.linkname = tarfile.SYMTYPE, value
            else:
                info.type, info.uid, info.gid = tarfile.DIRTYPE, value, value
            tar.addfile(info, io.BytesIO(value) if info.size else None)
    return archive.getvalue()
