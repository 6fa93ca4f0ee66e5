"""Daemons that load a crontab, which a test edits."""

import json

from msgspec import structs

from cronstable.api import Outcome
from cronstable.config import load
from cronstable.model.fingerprint import compute_job_set_id
from tests.daemons import Fleet
from tests.gossip import Gossip

COPY, PURGE, OTHER = (f"* * * * * echo {word}" for word in ("copy", "purge", "other"))


class Crontabs(Fleet):
    """Each node loads ``lines``, or its own version in ``by_node``. The command ``echo purge`` fails."""

    shared = None  # the `sharedDefaults` of a file beside the crontab

    def __init__(self, lines, **keys):
        super().__init__(**keys)
        self.lines, self.by_node, self.commands, self.ran = lines, {}, {}, []

    def load(self, hostname):
        result, path = super().load(hostname), self.directory / "crontab"
        path.write_text("\n".join(self.by_node.get(hostname, self.lines)))
        if self.shared is not None:
            (folder := self.directory / "cron.d").mkdir(exist_ok=True)
            (folder / "shared.yaml").write_text(json.dumps({"sharedDefaults": self.shared}))
            path = path.replace(folder / "crontab").parent
        jobs = load(str(path), plugins=self.plugins, environ={}, hostname=hostname, now=self.at).config.jobs
        self.commands[hostname] = {job.name: job.command.removeprefix("echo ") for job in jobs}
        result.config = structs.replace(result.config, jobs=jobs, job_set_id=compute_job_set_id(jobs))
        return result

    def script(self, process):
        self.ran.append(command := self.commands[process.node][process.job])
        process.exit_code = int(command == "purge")

    async def edit(self, node, lines, how):
        """Change the crontab, with a reload or while the daemon is down. Return the daemon."""
        self.lines = lines
        if how == "reload":
            await node.reload()
            return node
        await node.stop()
        return await self.start(node.name, wait=1)

    def list_paused(self, node):
        return sorted(self.commands[node.name].get(name, name) for name in node.snapshot().paused)

    async def read_results(self, node):
        """Return the outcomes of each command, which the memory, the store and the cluster's table must agree on."""
        results = {}
        for job in node.snapshot().jobs.values():
            shared = node.snapshot().cluster_runs.get_job(job).history
            views = [await node.read_rows(job.name), shared, *([node.get_rows(job.name)] if not self.election else [])]
            found = [[row.outcome.value for row in rows if row.outcome is not Outcome.SKIPPED] for rows in views]
            assert all(each == found[0] for each in found), (job.name, found)
            assert {row.key.job for rows in views for row in rows} <= {job.name}
            results[self.commands[node.name][job.name]] = found[0]
        return results


class GossipCrontabs(Crontabs, Gossip):
    """Three peers that load the crontab."""
