"""Reads a folder as the daemon would. The role runs this file's source in an environment of cronstable.

That environment may hold the previous release, so import only what that has too.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import ssl
import sys
from collections.abc import Iterator, Mapping
from typing import Any, TypedDict

_SERVER_KEYS = ("url", "endpoints", "service", "host", "hostaddr", "port", "datacenter", "apiServer", "kubeconfig")
_DATA_KEYS = ("path", "database", "dbname", "db", "schema", "options", "namespace", "prefix", "deploymentId")
_STORE_KEYS = (*_SERVER_KEYS, *_DATA_KEYS, "electionName", "leaseName", "leaseNamespace")
"""The keys, also in a URL's query, that say which store is meant. Credentials and timeouts do not."""


class Facts(TypedDict):
    job_set_id: str
    jobs: list[str]
    run_all_jobs: list[str]
    stores: dict[str, str]
    web_problems: list[str]


def describe(folder: str) -> Facts:
    from cronstable.config import format_findings
    from cronstable.model.job_edits import list_counted
    from cronstable_daemon.cli.loading import load_once

    result = load_once(folder)
    if (config := result.config) is None:
        sys.exit(format_findings(result.findings))
    jobs = {job.name: job for job in config.jobs}
    stores: dict[str, Any] = {"cluster": config.cluster, "state": config.state}
    return {
        "job_set_id": config.job_set_id,
        "jobs": list(jobs),
        "run_all_jobs": list_counted(jobs, config.rules),
        "stores": {name: _name_store(each.backend.name, each.section) for name, each in stores.items() if each},
        "web_problems": list(_check_web(config.sections.get("web", {}))),
    }


def _name_store(backend: str, section: Mapping[str, Any]) -> str:
    keys = {**section, **(section.get(backend) or {})}
    named = (key for key in _STORE_KEYS if keys.get(key) and keys[key] != "default")
    return " ".join([backend, *(f"{key}={_drop_credentials(keys[key])}" for key in named)])


def _drop_credentials(value: object) -> str:
    if isinstance(value, list):
        return ",".join(sorted(map(_drop_credentials, value)))
    address, _, query = re.sub(r"://[^/]*@", "://", str(value)).partition("?")
    kept = "&".join(sorted(each for each in query.split("&") if each.partition("=")[0] in _STORE_KEYS))
    return f"{address}?{kept}" if kept else address


def _check_web(web: Mapping[str, Any]) -> Iterator[str]:
    """Yield the reasons why the role could not reach a daemon with this section."""
    from cronstable_daemon.cli.remote.client import NodeError
    from cronstable_daemon.cli.remote.node_options import find_local_token

    listen, tls = web.get("listen") or [""], web.get("tls") or {}
    address = os.environ.get("CRONSTABLE_URL") or (listen if isinstance(listen, str) else listen[0])
    if not address:
        yield "no file sets web.listen; add it, because the role checks each node through its API"
    if tls.get("clientCa") and address.startswith("https:"):
        yield "the commands have no certificate for web.tls.clientCa; begin web.listen with unix:///run/cronstable/api"
    if tls.get("cert"):
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(tls["cert"], tls["key"], password="")
        except OSError as error:
            remedy = "give the full paths of a certificate and of its key, which must have no passphrase"
            yield f"web.tls: {tls['cert']} and {tls['key']} cannot be used: {error.strerror}; {remedy}"
    has_limits = any("jobs" in token or "userHeader" in token for token in web.get("authTokens") or ())
    if has_limits and not (os.environ.get("CRONSTABLE_TOKEN") or os.environ.get("CRONSTABLE_TOKEN_FILE")):
        try:
            find_local_token(web)
        except NodeError:
            yield "the role needs a `control` token from a file, without `jobs` and `userHeader`; label it `local`"


def log_in(folder: str) -> None:
    """Open the state store. The daemon's open connections would hide a wrong password."""
    from cronstable.api import ConfiguredStore, InvalidSettings, StoreUnavailable

    async def open_store() -> None:
        async with asyncio.timeout(60), ConfiguredStore(folder).open(logging.getLogger()):
            pass

    try:
        asyncio.run(open_store())
    except InvalidSettings:
        pass  # The files are valid, so they name no durable store.
    except (StoreUnavailable, TimeoutError) as error:
        sys.exit(f"the state store does not work with the new files: {str(error) or 'no answer'}")


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](sys.argv[2]), sys.stdout)
