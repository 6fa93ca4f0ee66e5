"""Tags select jobs in commands and requests, and stay text wherever they are shown."""

from prometheus_client.parser import text_string_to_metric_families

from cronstable.api import StartRun
from tests.daemons import virtual
from tests.scenarios.access.sites import CONTROL, StoreSite, job
from tests.terminal import type_in

ODD = '<b>"{{ 7*7 }}" \\ $(id) & [red]ü'
TOKENS = {"admin": CONTROL}
TAGS = {"charge": ["billing"], "invoice": ["billing", ODD], "sitemap": ["web"], "untagged": []}
JOBS = [job(name, "0 8 * * *", tags=tags, onMissed="run-all") for name, tags in TAGS.items()]
LISTS = ["list", "status", "runs", "actions", "audit", "audit --to-repair"]
LISTS += ["rerun --dry-run", "rerun --to-repair --dry-run"]
CONFIRM = "dismiss --succeeded --scheduled-at 2027-01-15"


async def fail_all(site):
    site.script = lambda process: setattr(process, "exit_code", 1)
    node = await site.start()
    for name in TAGS:
        await node.do(StartRun(name))
    await site.wait_until(20)
    return node


@virtual
async def test_each_command_selects_by_tag():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        node = await fail_all(site)
        for command in LISTS:
            for selection, expected in {
                "--tag billing": ["charge", "invoice"],
                f"--tag web --tag '{ODD}'": ["invoice", "sitemap"],
                "--tag billing '*i*'": ["invoice"],
            }.items():
                text = (await type_in(node, f"{command} {selection}")).text
                assert [name for name in TAGS if name in text] == expected, (command, selection, text)
        for command in (*LISTS, CONFIRM):
            for selection in ("--tag biling", "--tag '*'", "--tag web --tag no", "--tag web charge"):
                code, text = await type_in(node, f"{command} {selection}")
                assert (code, "no job" in text) == (1, True), (command, selection, text)
        assert "charge" not in (await type_in(node, f"{CONFIRM} --tag web --dry-run")).text
        assert (await type_in(node, "dismiss --tag web --reason no")).code == 2
        assert (await type_in(node, "rerun --tag web --force")).code == 2


@virtual
async def test_the_metric_has_each_tag_as_it_was_written():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        page = (await site.ask(await fail_all(site), "admin", "/metrics")).text
        (family,) = (each for each in text_string_to_metric_families(page) if each.name == "cronstable_job_tag_info")
        expected = [{"job_name": name, "tag": tag} for name in TAGS for tag in TAGS[name]]
        assert [each.labels for each in family.samples] == expected
