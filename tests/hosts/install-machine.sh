#!/usr/bin/env bash
# Build the file system of a bare Debian 12 with systemd, sshd and the daemon's Python.
# Needs root on Debian 12, and micromamba.
# Usage: install-machine.sh FOLDER
# The machines reach no mirror, so their apt gets a local repository with the packages that the manual installs.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive

if ! type systemd-nspawn mmdebstrap apt-ftparchive >/dev/null 2>&1; then
  apt-get update -qq || true
  apt-get install -y -qq --no-install-recommends apt-utils mmdebstrap systemd-container >/dev/null
fi
[ ! -e "$1" ] || exit 0

root="$1.partial"
rm -rf "$root"
mkdir -p "$(dirname "$1")"
sources=/etc/apt/sources.list.d/debian.sources
[ -e $sources ] || sources=/etc/apt/sources.list
# The mounts and processes of the installation end with these namespaces.
unshare --mount --pid --fork --mount-proc mmdebstrap --quiet --variant=apt \
  --include=dbus,iproute2,libpam-systemd,nftables,openssh-server,procps,python3,sudo,systemd-sysv \
  --customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install -y --download-only ansible-core git python3-apt python3-venv' \
  --customize-hook='mkdir "$1/srv/apt" && mv "$1"/var/cache/apt/archives/*.deb "$1/srv/apt"' \
  bookworm "$root" $sources
(cd "$root/srv/apt" && apt-ftparchive packages . >Packages)
rm -f "$root"/etc/apt/sources.list.d/* "$root/etc/resolv.conf"
echo 'deb [trusted=yes] file:/srv/apt ./' >"$root/etc/apt/sources.list"
"$(dirname "${BASH_SOURCE[0]}")/../../.ci/install-python" "$root"
mv "$root" "$1"
