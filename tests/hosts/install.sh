#!/usr/bin/env bash
# Install what the hosts need, and unpack a kernel and the NFS programs into a folder. Needs root on Debian 12 for x86-64.
# Usage: install.sh FOLDER [KERNEL_PACKAGE]
# The kernel and NFS are not installed, because that would change how the machine boots, and start servers.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive

mkdir -p "$1"
target="$(realpath "$1")"
needed=(busybox-static e2fsprogs iproute2 kmod nftables openssl postgresql procps qemu-system-x86 xz-utils)
if [ "$(dpkg-query --show --showformat '${Status}\n' "${needed[@]}" 2>/dev/null | grep -c 'ok installed')" != "${#needed[@]}" ]; then
  apt-get update -qq || true
  apt-get install -y -qq --no-install-recommends "${needed[@]}" >/dev/null
fi
[ ! -e "$target/initrd" ] || exit 0

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
chmod 777 "$work"
cd "$work"
apt-get update -qq || true
kernel="$(apt-cache depends "${2:-linux-image-amd64}" | awk '/Depends: linux-image/ { print $2 }')"
apt-get download -qq "$kernel" nfs-kernel-server nfs-common rpcbind libnfsidmap1 libevent-core-2.1-7 libwrap0
for package in ./*.deb; do
  dpkg --extract "$package" "$target"
done
chmod u-s "$target/sbin/mount.nfs"
version="${kernel#linux-image-}"
depmod --basedir "$target" "$version"
ln -sf "boot/vmlinuz-$version" "$target/kernel"

# The initial file system mounts this machine's files and the story's folder. Then it runs that folder's script.
mkdir -p initrd/host initrd/modules
cp /bin/busybox initrd/
modprobe --dirname "$target" --set-version "$version" --show-depends --all virtio_pci 9pnet_virtio 9p |
  awk '$1 == "insmod" && !seen[$2]++ { print 100 + NR, $2 }' |
  while read -r number module; do xz --decompress --force --stdout "$module" >"initrd/modules/$number.ko"; done
cat >initrd/init <<'END'
#!/busybox sh
for module in /modules/*; do /busybox insmod $module; done
/busybox mount -t 9p -o ro,cache=loose,msize=512000 host /host
/busybox mount -t 9p story /host/media
/busybox mount -t devtmpfs none /host/dev
exec /busybox switch_root /host /bin/sh /media/init
END
chmod +x initrd/init
(cd initrd && find . | busybox cpio -o -H newc) >initrd.cpio
mv initrd.cpio "$target/initrd"
