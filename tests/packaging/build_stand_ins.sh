#!/usr/bin/env bash
# Build two file systems from Debian 13's packages, which stand in for images of a registry. Needs root.
# python.tar stands in for python:3.15-slim, with conda-forge's Python. servers.tar also has PostgreSQL 17 and etcd.
# The engine reaches no mirror, so the folder apt is a repository with what the Dockerfile installs.
# Usage: build_stand_ins.sh FOLDER, after .ci/install-docker FOLDER.
set -euo pipefail

checkout="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")"
cd "$1"
! cmp -s "$checkout/.python-version" built-for || exit 0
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
