"""Reads the command blocks of documentation pages and runs them in a shell, as a reader would."""

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from pathlib import Path

import pytest

REPO = Path(__file__).parents[2]
DEBIAN_CERTIFICATE = "/etc/ssl/certs/ssl-cert-snakeoil.pem"

slow_install = pytest.mark.skipif(
    not os.environ.get("CRONSTABLE_INSTALL_TESTS"), reason="it creates a whole installation: make test-install"
)


def read_blocks(page):
    """Return the ``sh`` blocks of a page by heading. Headings without one are left out."""
    _, *parts = re.split(r"^##+ (.*)\n", (REPO / page).read_text(encoding="utf-8"), flags=re.MULTILINE)
    found = (re.findall(r"```sh\n(.*?)```", text, re.DOTALL) for text in parts[1::2])
    return {heading: blocks for heading, blocks in zip(parts[::2], found, strict=True) if blocks}


def is_leader_change(message):
    """Return True for the message that each election sends to the chat, also in a healthy cluster."""
    return bool(re.search(r"node \S+ (became|is no longer) the leader", message.partition("\n")[0]))


class Shell(contextlib.AbstractContextManager):
    """One bash session that ends at the first failed command. Its background jobs are killed on exit.

    ``prefix`` is a command that starts bash, such as ``nsenter``.
    """

    def __init__(self, directory, env, prefix=()):
        self._log = directory / "shell.log"
        with self._log.open("ab") as log:
            self._bash = subprocess.Popen(
                [*prefix, "bash", "-euo", "pipefail"],
                cwd=directory,
                env=env,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )

    @property
    def output(self):
        return self._log.read_text(errors="replace")

    def run(self, *blocks):
        """Run the blocks and return their output."""
        start = len(self.output)
        marker = f"<done {start}>"
        self._bash.stdin.write("\n".join(["{", *blocks, "} </dev/null", f"echo '{marker}'\n"]).encode())
        self.wait_for(marker, start, within=600)
        return self.output[start:].partition(marker)[0]

    def wait_for(self, text, start=0, within=60):
        deadline = time.monotonic() + within
        while text not in self.output[start:]:
            if self._bash.poll() is not None or time.monotonic() > deadline:
                pytest.fail(f"{text!r} did not appear:\n{self.output[-4000:]}")
            threading.Event().wait(0.05)

    def __exit__(self, *_):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._bash.pid, signal.SIGKILL)
        self._bash.communicate()
