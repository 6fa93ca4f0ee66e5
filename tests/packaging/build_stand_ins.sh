#!/usr/bin/env bash
# Build three file systems from Debian's packages, which stand in for images of a registry. Needs root.
# python.tar stands in for python:3.15-slim, with conda-forge's Python. servers.tar also has PostgreSQL 17 and etcd.
# older.tar is Debian 12, and stands in for python:3.11-slim. The others are Debian 13.
# The engine reaches no mirror, so the folders apt and conda are repositories with what the two Dockerfiles install.
# Usage: build_stand_ins.sh FOLDER, after .ci/install-docker FOLDER.
set -euo pipefail

checkout="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")"
cd "$1"
export DEBIAN_FRONTEND=noninteractive LC_ALL=C PATH="$PATH:/usr/sbin"
# The tests ask the examples' nodes with curl.
apt-get install -y -qq --no-install-recommends apt-utils curl debootstrap >/dev/null

# The mounts and processes of the installation end with these namespaces.
isolated() { unshare --mount --pid --fork --mount-proc "$@"; }
pack() {
  rm -f root/var/cache/apt/archives/*.deb
  tar -C root -cf partial.tar .
  mv partial.tar "$1"
}

if [ ! -e older.tar ]; then
  echo "building the stand-in for an application's image"
  rm -rf root
  isolated debootstrap --variant=minbase --include=ca-certificates,netbase,python-is-python3,python3-pip \
    bookworm root "$(cat mirror)" >/dev/null
  pack older.tar
  rm -rf root
fi

if ! cmp -s "$checkout/.python-version" conda/built-for; then
  rm -rf conda downloads root
  CONDA_PKGS_DIRS="$PWD/downloads" CONDA_OVERRIDE_GLIBC=2.28 micromamba create --yes --quiet --download-only \
    --override-channels --channel conda-forge --prefix "$PWD/root" "python=$(cat "$checkout/.python-version")" pip binutils
  python3 - <<'PYTHON'
import json, pathlib
indexes = {}
for path in pathlib.Path("downloads").rglob("info/repodata_record.json"):
    record = json.loads(path.read_text())
    del record["url"]
    folder = pathlib.Path("conda/conda-forge", record["subdir"])
    folder.mkdir(parents=True, exist_ok=True)
    (path.parents[2] / record["fn"]).rename(folder / record["fn"])
    indexes.setdefault(folder, {})[record["fn"]] = record
for folder, records in indexes.items():
    (folder / "repodata.json").write_text(json.dumps({"packages.conda": records}))
PYTHON
  rm -rf downloads root
  cp "$(command -v micromamba)" conda
  cp "$checkout/.python-version" conda/built-for
fi

! cmp -s "$checkout/.python-version" built-for || exit 0
echo "building the stand-in images, which takes some minutes"
rm -rf root apt servers.tar
isolated debootstrap --variant=minbase --include=ca-certificates,netbase,tzdata \
  trixie root "$(cat mirror)" >/dev/null
"$checkout/.ci/install-python" "$PWD/root"
for name in python python3; do
  ln -s "python$(cat "$checkout/.python-version")" "root/usr/local/bin/$name"
done
pack python.tar

isolated chroot root apt-get install -y -qq --no-install-recommends --download-only openssh-client
mkdir apt
mv root/var/cache/apt/archives/*.deb apt
(cd apt && apt-ftparchive packages . >Packages)

# This file keeps the packages from starting their servers.
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
isolated chroot root apt-get install -y -qq --no-install-recommends etcd-client etcd-server postgresql-17 >servers.log 2>&1
pack servers.tar
rm -rf root
cp "$checkout/.python-version" built-for
