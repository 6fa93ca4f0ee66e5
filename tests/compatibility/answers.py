"""Plays one story on virtual time, and asks the API about it. Never record over answers.jsonl.

A release's folder has the answers of its commit. Export that commit as the folder's record.py says. Then check out the
commit that has added the answers, and run this script there:

    PYTHONPATH=/tmp/release .venv/bin/python tests/compatibility/answers.py > NEW_FILE
"""

import json

from cronstable.testing.clock import run_virtual
from tests.daemons import Fleet
from tests.terminal import _request

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 600, "maximumDelay": 600, "backoffMultiplier": 1}}
HOURLY = {"schedule": "0 * * * *"}
JOBS = {
    "fails": {**HOURLY, "onMissed": "run-all", "timezone": "Europe/Berlin"},
    "child": {"after": ["fails"]},
    "retries": {**HOURLY, "onFailure": RETRY, "clusterPolicy": "EveryNode"},
    "works": {**HOURLY, "params": {"REGION": {"default": "eu"}}, "sla": {"lateAfterSeconds": 60}},
    "rests": HOURLY,
    "lasts": {**HOURLY, "pool": "db"},
    "waits": {**HOURLY, "pool": "db"},
}
QUERIES = """
    /status /summary /jobs?words=true /jobs/fails /jobs/fails/runs /jobs/fails/decisions?fleet=true /jobs/waits
    /jobs/rests /jobs/rests/definition /jobs/retries /jobs/retries/runs?node=b /summary?node=b
    /jobs/waits/runs /jobs/waits/decisions /jobs/works/runs?limit=1 /jobs/fails/resources /jobs/fails/trends
    /jobs/fails/definition /jobs/fails/logs/page /jobs/fails/logs/search?text=caf /runs /audit?since=60
    /audit?job=fails&since=60&each=5&cuts= /activity /state/documents?prefix=none /state/records?prefix=runs/f /cluster
    /members /handover /leadership /fleet /job-set-id /whoami /healthz /readyz?problems=true /drain/status
    /schedule/preview?job=fails&count=2 /schedule/pressure?count=1 /schedule/starts /schedule/duplicates
    /schedule/suggest?count=1 /schedule/why?job=fails&at=2027-01-15T08:00:01Z /jobs/none /jobs?words=maybe
"""


class Story(Fleet):
    def script(self, process):
        process.lasts = 600 if process.job == "lasts" else 1 + [*JOBS].index(process.job) + 10 * (process.node == "b")
        if process.job in ("fails", "retries"):
            process.exit_code, process.stderr = 3, b"caf\xe9\n"


async def play():
    """Return each request with the status and the body of its answer."""
    jobs, answers = [{"name": name, "command": "true", **keys} for name, keys in JOBS.items()], []

    async def ask(method, path, body=None):
        status, raw = await _request(node, method, path, json.dumps(body or {}).encode(), None)
        text = raw.decode("ascii").replace(str(fleet.directory), "/srv/cronstable")
        answers.append({"method": method, "path": path, "status": status, "body": json.loads(text)})

    async with Story(*jobs, election="claims", state="shared", pools={"db": {"limit": 1}}).running() as fleet:
        node, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(-1)
        await ask("POST", "/jobs/rests/pause", {"note": "caf\udce9"})
        await fleet.wait_until(20)
        await ask("POST", "/jobs/works/start", {"params": {"REGION": "us"}})
        await fleet.wait_until(50)
        for path in QUERIES.split():
            await ask("GET", path)
        await ask("POST", "/jobs/waits/start")
        await ask("POST", "/jobs/fails/rerun", {"dryRun": True})
        await ask("POST", "/jobs/fails/dismiss", {"scheduledAt": "2027-01-15T08:00:00Z", "reason": "checked"})
        await ask("POST", "/resume", {"all": True})
        await ask("POST", "/jobs/waits/cancel")
        await ask("POST", "/drain")
        await ask("GET", "/openapi.json")
    answers[-1]["body"] = dict.fromkeys(answers[-1]["body"]["components"]["schemas"])  # Only the names must stay.
    return answers


if __name__ == "__main__":
    for answer in run_virtual(play):
        print(json.dumps(answer, separators=(",", ":")))
