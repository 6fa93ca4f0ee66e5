"""Records the job-set IDs of hand-written files. Never record over data/job-sets.json.

Commit 16421a3c printed those IDs. Install it as record.py says, and then run:

    .venv/bin/python -m tests.compatibility.release_3_0.job_sets /tmp/venv/bin/cronstable > NEW_FILE

The files of 2.10 have kept their IDs, except for one. So this has that file, and the keys that they lack.
"""

import json
import sys

from tests.compatibility.release_2_10.job_sets import BERLIN, CLUSTER, CRONTAB, NIGHTLY, SHARED_STATE, record

IN_CLUSTER = CLUSTER + SHARED_STATE
YAML_FILES = {
    "variable": (NIGHTLY.replace("./charge", "./charge $TENANT") + "    workingDirectory: /srv/${TENANT}\n"),
    "own name": NIGHTLY.replace("./charge", "./charge $CRONSTABLE_JOB_NAME"),
    "local time": f"{NIGHTLY}    utc: false\n",
    "time zone": f"{NIGHTLY}    timezone: Asia/Tokyo\n",
    "other user": f"{NIGHTLY}    user: nobody\n",
    "parameters": f"{NIGHTLY}    params:\n      REGION: {{default: eu}}\n      API_TOKEN: {{default: none}}\n",
    "output": f"{NIGHTLY}    failsWhen: {{outputContains: [ERROR]}}\n    skipExitCodes: [3]\n",
    "limits": f"{NIGHTLY}    executionTimeout: 600\n    sla: {{lateAfterSeconds: 60}}\n",
    "chain": f"{NIGHTLY}  - name: mail\n    command: ./mail\n    after: [charge]\n{IN_CLUSTER}",
    "pool": f"{NIGHTLY}    pool: db\npools:\n  db: {{limit: 1}}\n{IN_CLUSTER}",
    "pinned": f"{NIGHTLY}    clusterPolicy: EveryNode\n    onNodes: [a]\n{IN_CLUSTER}",
    "http": "jobs:\n  - name: ping\n    schedule: '@hourly'\n    http: {url: 'https://shop.example.org/cron'}\n",
}
CASES = {
    **{name: ({"cronstable.yaml": text}, {**BERLIN, "TENANT": "eu"}) for name, text in YAML_FILES.items()},
    "crontab in Berlin": ({"crontab": CRONTAB}, BERLIN),
    "crontab with a delay": ({"crontab": f"RANDOM_DELAY=10\n{CRONTAB}"}, {}),
    "crontab with variables and input": ({"crontab": "SHELL=/bin/bash\nA='b c'\n@daily /bin/mail ops%Hello%\n"}, {}),
}
"""The files of a folder, and the daemon's variables."""

if __name__ == "__main__":
    print(json.dumps({name: record(sys.argv[1], *case) for name, case in CASES.items()}, indent=1))
