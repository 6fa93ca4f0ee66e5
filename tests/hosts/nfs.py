"""A lab with the kernel's NFS server. It needs the guest. Each host is a separate NFS client."""

from tests.hosts.guest import TOOLS
from tests.hosts.lab import AS_USER, RECORDS, UID, Lab

SHARE = "/mnt/shared/cronstable"
USE_TOOLS = f"export PATH=$PATH:{TOOLS}/sbin:{TOOLS}/usr/sbin LD_LIBRARY_PATH={TOOLS}/usr/lib/x86_64-linux-gnu"


class NfsLab(Lab):
    """Has the host ``server``, which exports its /mnt with the default settings."""

    def __init__(self):
        super().__init__()
        (self.server,) = self.add("nas")
        self.server.sh(f"""
            {USE_TOOLS}
            mkfs.ext4 -q /dev/ram0
            mount /dev/ram0 /mnt
            install -d -o {UID} -g {UID} /mnt/cronstable
            mount -t nfsd none /proc/fs/nfsd
            mount --mkdir -t rpc_pipefs none /var/lib/nfs/rpc_pipefs
            touch /var/lib/nfs/etab
            echo '/mnt 192.0.2.0/24(rw,sync,root_squash,no_subtree_check,fsid=0)' >/etc/exports
            nfsdcld
            exportfs -r
            rpc.mountd
        """)
        self.start_server(grace=10)

    def add(self, *names):
        """NFS 3 needs rpcbind and statd on each host, and those need a /run of their own."""
        hosts = super().add(*names)
        for host in hosts:
            host.sh(f"""
                {USE_TOOLS}
                mkdir -p /tmp{RECORDS} /tmp/run/rpcbind /var/lib/nfs/sm /var/lib/nfs/sm.bak /mnt/shared
                mount --bind {RECORDS} /tmp{RECORDS}
                mount --rbind /tmp/run /run
                echo _rpc:x:2701:2701::/:/bin/false >>/etc/passwd
                rpcbind
                rpc.statd --no-notify
            """)
        return hosts

    def start_server(self, grace=90):
        self.server.sh(f"{USE_TOOLS}; rpc.nfsd --grace-time {grace} 8")

    def stop_server(self):
        self.server.sh(f"{USE_TOOLS}; rpc.nfsd 0")

    def mount(self, host, version="4.2"):
        """Mount the share at /mnt/shared, and wait until its locks work."""
        host.sh(f"""
            {USE_TOOLS}
            mount.nfs nas:/{"mnt" if version.startswith("3") else ""} /mnt/shared -n -o nosharecache,vers={version}
            {AS_USER} flock {SHARE}/.ready true
        """)

    def list_states(self, host):
        """Return the server's lines about the open files, locks and delegations of an NFS 4 client."""
        folder = f"$(dirname $(grep -l {host.name} /proc/fs/nfsd/clients/*/info))"
        return self.server.sh(f"cat {folder}/states").splitlines()
