"""Records the job-set IDs of hand-written files. Never record over data/job-sets.json.

Commit 3ad36d14 printed those IDs. Install it as record.py says, and then run:

    .venv/bin/python -m tests.compatibility.release_2_10.job_sets /tmp/venv/bin/cronstable > NEW_FILE

Each file relies on a default that has changed after 2.10. Its twin has the lines that keep the behaviour of 2.10.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compatibility.stores import load_files

KEEP = "#keep "
"""Begins a line that only the twin has."""
NIGHTLY = """\
jobs:
  - name: charge
    command: ./charge
    schedule: "0 2 * * *"
"""
STATE = "state:\n  path: /var/lib/cronstable/state\n"
SHARED_STATE = "state:\n  path: /mnt/shared/state\n  topology: shared\n"
CLUSTER = "cluster:\n  backend: filesystem\n  filesystem: {path: /mnt/shared/election, topology: shared}\n"
REPORT = "report: {webhook: {url: {value: 'https://chat.example.org/ops'}}}"
RETRY = "    onFailure:\n      retry: {maximumRetries: 3, initialDelay: 60, maximumDelay: 600}\n"
FORBID = "    concurrencyPolicy: Forbid\n"
DEGRADE = "#keep   onStoreUnavailable: degrade\n"
REBOOT = "jobs:\n  - name: warm\n    command: ./warm\n    schedule: '@reboot'\n"
CRONTAB = "MAILTO=ops\n0 2 * * * ./charge\n*/5 * * * * /usr/bin/poll > poll.log\n@reboot ./warm\n"
UNLIKE_CRON = "#keep CRONSTABLE_LIKE_CRON=0\n"

YAML_FILES = {
    "restart": f"{NIGHTLY}{STATE}#keep   catchUpWindow: 0\n",
    "alert": f"{NIGHTLY}    alert:\n      {REPORT}\n#keep       onMissed: false\n",
    "alert in defaults": f"{NIGHTLY}defaults:\n  alert:\n    {REPORT}\n#keep     onMissed: false\n",
    "notify": f"{NIGHTLY}{CLUSTER}notify:\n  {REPORT}\n#keep   events: [leader_change, quorum_loss]\n",
    "retries": f"{NIGHTLY}{RETRY}#keep     failsWhen: {{producesStderr: true}}\n",
    "retries and defaults": f"{NIGHTLY}{RETRY}#keep defaults:\n#keep   failsWhen: {{producesStderr: true}}\n",
    "retries despite stderr": f"{NIGHTLY}{RETRY}    failsWhen: {{producesStderr: false}}\n",
    "Forbid": f"{NIGHTLY}{FORBID}#keep     concurrencyScope: node\n",
    "Forbid in a cluster": f"{NIGHTLY}{FORBID}#keep     concurrencyScope: node\n{CLUSTER}{SHARED_STATE}",
    "lock": f"{NIGHTLY}{FORBID}    concurrencyScope: cluster\n{CLUSTER}{SHARED_STATE}{DEGRADE}",
    "hold": f"{NIGHTLY}    onlyIfLastSucceeded: true\n{CLUSTER}{SHARED_STATE}{DEGRADE}",
    "run-all": f"{NIGHTLY}    onMissed: run-all\n#keep     onPaused: skip\n{STATE}",
    "run-all in defaults": f"{NIGHTLY}defaults:\n  onMissed: run-all\n#keep   onPaused: skip\n{STATE}",
    "run-all with repair": f"{NIGHTLY}    onMissed: run-all\n    onPaused: repair\n{STATE}",
    "@reboot": REBOOT,
    "@reboot with a store": f"{REBOOT}{STATE}",
    "@reboot in a cluster": f"{REBOOT}{CLUSTER}{SHARED_STATE}",
    "logs": f"{NIGHTLY}logs:\n  path: /var/log/cronstable\n#keep   keep: 30d\n",
}
BERLIN = {"TZ": "Europe/Berlin"}
CASES = {
    **{name: ({"cronstable.yaml": text}, {}) for name, text in YAML_FILES.items()},
    "@reboot with a state directory": ({"cronstable.yaml": REBOOT}, {"STATE_DIRECTORY": "/var/lib/cronstable"}),
    "crontab on UTC": ({"crontab": CRONTAB + UNLIKE_CRON}, {}),
    "crontab on Etc/UTC": ({"crontab": CRONTAB + UNLIKE_CRON}, {"TZ": "Etc/UTC"}),
    "crontab with CRON_TZ=UTC in Berlin": ({"crontab": f"CRON_TZ=UTC\n{CRONTAB}{UNLIKE_CRON}"}, BERLIN),
    "crontab with its own zone": ({"crontab": f"CRON_TZ=Asia/Tokyo\n{CRONTAB}{UNLIKE_CRON}"}, BERLIN),
    "crontab with utc in Berlin": (
        {"crontab": CRONTAB + UNLIKE_CRON, "shared.yaml": "sharedDefaults:\n  utc: true\n"},
        BERLIN,
    ),
    "crontab in Berlin": ({"crontab": CRONTAB + UNLIKE_CRON}, BERLIN),
    "crontab like cron on UTC": ({"crontab": f"{CRONTAB}CRONSTABLE_LIKE_CRON=1\n"}, {}),
    "crontab like cron in Berlin": ({"crontab": CRONTAB}, {**BERLIN, "CRONSTABLE_LIKE_CRON": "1"}),
}
"""The files of a folder, and the daemon's variables."""


def drop_kept(text):
    return "".join(line for line in text.splitlines(keepends=True) if not line.startswith(KEEP))


def record(program, files, variables):
    environ = {"TZ": "UTC", "HOME": "/", "PATH": "/usr/bin:/bin", **variables}
    with tempfile.TemporaryDirectory() as folder:
        load_files({Path(folder, name): text for name, text in files.items()})
        printed = subprocess.check_output([program, "--job-set-id", "-c", folder], env=environ, text=True)
    return {"files": files, "environ": environ, "id": printed.strip()}


def record_all(program):
    for name, (files, variables) in CASES.items():
        plain = {file: drop_kept(text) for file, text in files.items()}
        yield name, record(program, plain, variables)
        if plain != files:
            twin = {file: text.replace(KEEP, "") for file, text in files.items()}
            yield f"{name}, kept", record(program, twin, variables)


if __name__ == "__main__":
    print(json.dumps(dict(record_all(sys.argv[1])), indent=1))
