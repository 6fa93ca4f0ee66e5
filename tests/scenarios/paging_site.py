"""A set-up whose ``apprise`` reporter is a paging service, which records the incidents by their job's name."""

import os
from contextlib import asynccontextmanager
from unittest.mock import patch

from msgspec.structs import replace

from cronstable.api import template_variables

PAGER = {"report": {"apprise": {"url": {"fromEnvVar": "PAGER"}}}}


class Pager:
    def __init__(self, site):
        self._site = site

    async def send(self, message):
        raise AssertionError("a notifier with receivers gets send_to")

    async def list_receivers(self):
        return ["pager"]

    async def send_to(self, receiver, message):
        self._site.messages.append(message)
        self._site.pages.append((message.job.name, "close" if message.event == "onSuccess" else "open"))

    async def close_incident(self, receiver, message):
        self._site.pages.append((message.job.name, "close"))


def add_pager(site):
    """Give the site's daemons the paging service. ``site.pages`` has its calls, each as a name and an action."""

    class PagingNode(site.node_class):
        def make_dependencies(self):
            def make(provided, settings, host):
                return Pager(site) if provided.descriptor.name == "apprise" else self

            return replace(super().make_dependencies(), make_notifier=make)

    site.node_class, site.pages = PagingNode, []
    site.environ["PAGER"] = "unused"


@asynccontextmanager
async def run_with_pager(site):
    """Start all daemons of a site, and wait for a leader."""
    add_pager(site)
    with patch.dict(os.environ, site.environ):
        async with site.running():
            await site.start_all()
            await site.wait_for_leader()
            yield site


def list_subjects(site):
    return [template_variables(each)["subject"].removeprefix("Cron job ") for each in site.messages]


async def edit_all(site, *jobs, by="reload"):
    """Give all nodes these jobs, by a ``reload``, a ``rollout`` of restarts, or while all are ``down``."""
    nodes = site.running_nodes
    site.jobs = list(jobs)
    if by == "down":
        for node in nodes:
            await node.stop()
    for node in nodes:
        await (node.reload() if by == "reload" else site.restart(node))
