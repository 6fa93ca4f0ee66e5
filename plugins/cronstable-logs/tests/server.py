"""A real S3 server on loopback: SeaweedFS."""

import json
import os
import shutil
import subprocess
import time
import uuid
from contextlib import suppress
from pathlib import Path
from types import MappingProxyType

import botocore.config
import botocore.exceptions
import botocore.session
import pytest
import trustme

KEY_ID, SECRET = "AKIATESTKEYID", "a-secret-for-tests"
_PORT_OPTIONS = (
    *(f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")),
    "s3.port.https",
)


class Server:
    ENVIRON = MappingProxyType(
        {"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull}
    )
    """Keeps a client from looking for other credentials."""

    def __init__(self, directory, free_ports):
        binary = shutil.which("weed")
        if binary is None:
            pytest.skip("SeaweedFS is not on PATH: micromamba install -c conda-forge seaweedfs")
        ports = self._ports = dict(zip(_PORT_OPTIONS, free_ports(len(_PORT_OPTIONS)), strict=True))
        self.directory, self.port, self.tls_port = directory, ports["s3.port"], ports["s3.port.https"]
        self.ca = directory / "ca.pem"
        authority = trustme.CA()
        authority.cert_pem.write_to_path(self.ca)
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(directory / "server.pem")
        credentials = [{"accessKey": KEY_ID, "secretKey": SECRET}]
        identity = {"name": "tests", "credentials": credentials, "actions": ["Read", "Write", "List"]}
        admin = {"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": SECRET}], "actions": ["Admin"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity, admin]}))
        self._command = [
            *(binary, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"),
            *("-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.cert.file=server.pem", "-s3.key.file=server.pem"),
            *("-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0"),
            *("-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"),
            *(f"-{option}={port}" for option, port in ports.items()),
        ]

    def __enter__(self):
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                self._command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.client = botocore.session.Session().create_client(
            "s3",
            region_name="us-east-1",
            endpoint_url=f"http://127.0.0.1:{self.port}",
            aws_access_key_id="admin",
            aws_secret_access_key=SECRET,
            config=botocore.config.Config(retries={"total_max_attempts": 1}, defaults_mode="legacy"),
        )
        deadline = time.monotonic() + 120
        while not self._is_ready():
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(0.2)
            if self.process.returncode is not None or time.monotonic() > deadline:
                self.__exit__()
                pytest.fail(f"SeaweedFS did not become ready: {(self.directory / 'log').read_text()[-2000:]}")
        return self

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()
        self.client.close()
        for part in ("s3", "master", "volume", "filer"):
            Path(f"/tmp/seaweedfs-{part}-grpc-{self._ports[f'{part}.port.grpc']}.sock").unlink(missing_ok=True)

    def _is_ready(self):
        with suppress(botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            with suppress(botocore.exceptions.ClientError):
                self.client.create_bucket(Bucket="logs")
            # A new server takes the first object at once, and the second after about 15 seconds.
            return [self.client.put_object(Bucket="logs", Key=key, Body=b"ready") for key in ("first", "second")]

    def build_section(self, port=None):
        """Return a section ``logs`` with a new, empty folder in the bucket ``logs``."""
        return {
            "url": f"s3://logs/{uuid.uuid4().hex}",
            "endpoint": f"http://127.0.0.1:{port or self.port}",
            "region": "us-east-1",
            "accessKeyId": {"value": KEY_ID},
            "secretAccessKey": {"value": SECRET},
        }

    def list_keys(self, section):
        """Return the objects below the section's URL."""
        prefix = section["url"].removeprefix("s3://logs/") + "/"
        listed = self.client.list_objects_v2(Bucket="logs", Prefix=prefix).get("Contents", [])
        return [each["Key"].removeprefix(prefix) for each in listed]
