"""Measures the daemon's memory while one job prints 5 MB per run. It should level off below 150 MiB.

Run: python benchmarks/output_memory.py [RUNS [CRONSTABLE]]
"""

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import httpx
from support import read_rss_mib


def measure(client: httpx.Client, pid: int, runs: int) -> None:
    """Start one run after another, and print the memory after each tenth of them."""
    peak = 0.0
    for number in range(1, runs + 1):
        client.post("/jobs/export/start").raise_for_status()
        while client.get("/jobs/export").json()["running"]:
            time.sleep(0.02)
        peak = max(peak, read_rss_mib(pid))
        if number % max(1, runs // 10) == 0:
            print(f"{number} runs: {read_rss_mib(pid):.0f} MiB, peak {peak:.0f} MiB", flush=True)


def main() -> None:
    """Start a daemon and measure it."""
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 2400
    executable = sys.argv[2] if len(sys.argv) > 2 else str(Path(sys.executable).with_name("cronstable"))
    with tempfile.TemporaryDirectory() as path:
        output, config, socket = Path(path, "output"), Path(path, "jobs.yaml"), f"{path}/web.sock"
        output.write_text(("x" * 1_000_000 + "\n") * 5)
        job = {"name": "export", "command": ["cat", str(output)], "schedule": "@yearly", "captureStdout": True}
        config.write_text(json.dumps({"web": {"listen": [f"unix://{socket}"]}, "jobs": [job]}))
        transport, null = httpx.HTTPTransport(uds=socket, retries=6), subprocess.DEVNULL
        with (
            subprocess.Popen([executable, "-c", str(config)], stdout=null, stderr=null) as daemon,
            httpx.Client(transport=transport, base_url="http://localhost", timeout=60) as client,
        ):
            try:
                measure(client, daemon.pid, runs)
            finally:
                daemon.terminate()


if __name__ == "__main__":
    main()
