"""The stores of the recordings. Each starts its server, and dumps or loads its raw contents without cronstable."""

import base64
import ssl
import subprocess
from functools import partial
from pathlib import Path

import httpx
import redis
import yaml

from tests.live.backends import create_postgres, load_support, open_backend, run_etcd

TTL = 3


def to_text(data):
    return data.decode(errors="surrogateescape")


def to_bytes(text):
    return text.encode(errors="surrogateescape")


def encode_base64(text):
    return base64.b64encode(to_bytes(text)).decode()


def decode_base64(text):
    return to_text(base64.b64decode(text))


def dump_files(folder="store"):
    files = (path for path in Path(folder).rglob("*") if path.is_file() and path.suffix != ".lock")
    return {str(path): to_text(path.read_bytes()) for path in sorted(files)}


def load_files(contents):
    for name, text in contents.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(to_bytes(text))


class Store:
    """An empty store in the working directory. ``stack`` stops its server. ``sections`` is its configuration."""

    def write_config(self, config, file="cronstable.yaml"):
        sections = {name: section | config.get(name, {}) for name, section in self.sections.items()}
        Path(file).write_text(yaml.safe_dump(config | sections))

    def add_state(self):
        """Make sure of a state store. A backend that has none gets a shared directory."""
        self.sections.setdefault("state", {"path": "store/state", "topology": "shared"})


class Single(Store):
    """A daemon without a cluster, which keeps its idempotency keys in the state store."""

    def __init__(self, stack, free_ports):
        self.sections = {"state": {"path": "store/state", "topology": "single-node"}}

    dump, load = staticmethod(dump_files), staticmethod(load_files)


class Directory(Single):
    def __init__(self, stack, free_ports):
        self.sections = {
            "cluster": {
                "backend": "filesystem",
                "filesystem": {"path": "store/election", "topology": "shared", "ttl": TTL},
            },
            "state": {"path": "store/state", "topology": "shared"},
        }


class Etcd(Store):
    def __init__(self, stack, free_ports):
        self.server = stack.enter_context(run_etcd(Path.cwd(), free_ports))
        self.sections = {
            "cluster": {"backend": "etcd", "etcd": {"endpoints": [self.server.url], "ttl": TTL}},
            "state": {"backend": "etcd", "etcd": {"endpoints": [self.server.url]}},
        }

    def dump(self):
        """Return [key, value, lease ID] in the order of their last change."""
        pairs = self.server.call("/v3/kv/range", {"key": "AA==", "range_end": "AA==", "sort_target": "MOD"})["kvs"]
        return [[decode_base64(kv["key"]), decode_base64(kv.get("value", "")), kv.get("lease", "0")] for kv in pairs]

    def load(self, contents):
        granted = {"0"}
        for key, value, lease in contents:
            # A lease that is granted at the start can expire before its keys are loaded.
            if lease not in granted:
                assert self.server.call("/v3/lease/grant", {"ID": lease, "TTL": TTL})["ID"] == lease
                granted.add(lease)
            pair = {"key": encode_base64(key), "value": encode_base64(value), "lease": lease}
            assert "header" in self.server.call("/v3/kv/put", pair)


class Kubernetes(Store):
    """A Lease on the plugin's stand-in, or on the real apiserver of ``make test-kubernetes``."""

    LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"

    def __init__(self, stack, free_ports):
        server = stack.enter_context(open_backend("kubernetes", Path.cwd(), free_ports))
        self.sections = {"cluster": yaml.safe_load(server.section(0))}
        self.client = httpx.Client(
            base_url=f"https://127.0.0.1:{server.port}",
            headers={"authorization": f"Bearer {server.token}"},
            verify=ssl.create_default_context(cafile="ca.pem"),
            trust_env=False,
            timeout=30,
        )
        stack.enter_context(self.client)

    def dump(self):
        """Return the Lease without the metadata that the server assigns."""
        lease = self.client.get(f"{self.LEASES}/live").raise_for_status().json()
        assigned = {"uid", "resourceVersion", "creationTimestamp", "managedFields"}
        return lease | {"metadata": {key: value for key, value in lease["metadata"].items() if key not in assigned}}

    def load(self, contents):
        self.client.post(self.LEASES, json=contents).raise_for_status()


class Postgres(Store):
    def __init__(self, stack, free_ports):
        self.server = stack.enter_context(create_postgres(free_ports))
        self.server.start()
        self.sections = {
            "cluster": {"backend": "postgres", "postgres": {"url": self.server.url, "ttl": TTL}},
            "state": {"backend": "postgres", "postgres": {"url": self.server.url}},
        }

    def dump(self):
        """Return the SQL lines of pg_dump, without its comments, settings and psql commands."""
        command = [self.server.find("pg_dump"), "--inserts", "--no-owner", self.server.url]
        environ = {"PGOPTIONS": "-c bytea_output=escape"}
        lines = subprocess.run(command, env=environ, capture_output=True, text=True, check=True).stdout.splitlines()
        return [line for line in lines if line and not line.startswith(("--", "SET ", "\\"))]

    def load(self, contents):
        self.server.query("\n".join(contents))


class Redis(Store):
    def __init__(self, stack, free_ports):
        server = load_support("redis", "server.py")["Server"](Path.cwd(), free_ports, {}, durable=False)
        stack.enter_context(server)
        client = redis.Redis.from_url(server.url, protocol=2, decode_responses=True, encoding_errors="surrogateescape")
        self.client = stack.enter_context(client)
        self.sections = {"cluster": {"backend": "redis", "redis": {"url": server.url, "ttl": TTL}}}

    def add_state(self):
        self.sections["state"] = {"backend": "redis", "redis": {"url": self.sections["cluster"]["redis"]["url"]}}

    def dump(self):
        """Return each hash as a mapping, each stream as [ID, fields] pairs, and each sorted set as [member, score]."""
        read_set = partial(self.client.zrange, start=0, end=-1, withscores=True)
        read = {"hash": self.client.hgetall, "stream": self.client.xrange, "zset": read_set}
        return {key: read[self.client.type(key)](key) for key in sorted(self.client.keys())}

    def load(self, contents):
        for key, value in contents.items():
            if isinstance(value, dict):
                self.client.hset(key, mapping=value)
            elif isinstance(value[0][1], float):
                self.client.zadd(key, dict(value))
            else:
                for entry, fields in value:
                    self.client.xadd(key, fields, id=entry)


class Consul(Store):
    def __init__(self, stack, free_ports):
        kind = load_support("consul", "server.py")["Server"]
        self.server = stack.enter_context(kind(Path.cwd(), free_ports, {}, durable=False))
        self.sections = {"cluster": {"backend": "consul", "consul": {"url": self.server.url, "ttl": TTL}}}

    def dump(self):
        return {pair["Key"]: decode_base64(pair["Value"]) for pair in self.server.call("GET", "kv/?recurse")}

    def load(self, contents):
        steps = [{"KV": {"Verb": "set", "Key": key, "Value": encode_base64(text)}} for key, text in contents.items()]
        assert self.server.call("PUT", "txn", steps)


STORES = {kind.__name__.lower(): kind for kind in (Single, Directory, Etcd, Kubernetes, Postgres, Redis, Consul)}
