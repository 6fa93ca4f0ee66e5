"""Reads and checks the keys ``pools`` and ``pool``."""

from collections.abc import Collection, Mapping
from typing import Any, Final

from cronstable.api import Problem, RuleContext, Severity, is_printable
from cronstable_flow import POOLS_KEY
from cronstable_flow.rule import Pool
from cronstable_flow.wording import Speller, quote

MAX_NAME_LENGTH: Final = 100
_MAX_LISTED: Final = 12


def read_pools(context: RuleContext) -> dict[str, Pool]:
    """Return the pool of each job that has one."""
    section: Mapping[str, Any] = context.sections.get(POOLS_KEY, {})
    pools = {name: Pool(name, int(keys["limit"]), keys.get("maxWaitSeconds")) for name, keys in section.items()}
    for name in pools:
        if not name.strip() or len(name) > MAX_NAME_LENGTH or not is_printable(name):
            message = f"a pool's name must have 1 to {MAX_NAME_LENGTH} printable characters"
            context.report(Problem((POOLS_KEY, name), message, hint="rename the pool"))
    speller, by_job = Speller(pools), {}
    for job in context.jobs.values():
        wanted = job.options.raw.get("pool")
        if not isinstance(wanted, str):
            continue
        if wanted in pools:
            by_job[job.name] = pools[wanted]
            continue
        meant = speller.suggest(wanted)
        hint = meant or "define it under the top-level key `pools`, or write `pool: null` for none"
        allowed = () if meant or len(pools) > _MAX_LISTED else tuple(pools)
        context.report(Problem(("pool",), f"unknown pool {quote(wanted)}", allowed=allowed, hint=hint), job.name)
    return by_job


def report_unused(context: RuleContext, used: Collection[str]) -> None:
    """Report each pool that no job uses. Nothing else would reveal a forgotten ``pool`` key."""
    for name in context.sections.get(POOLS_KEY, {}):
        if name not in used:
            hint = f"write `pool: {quote(name)[1:-1]}` in jobs or under `defaults`"
            context.report(Problem((POOLS_KEY, name), "no job uses this pool", Severity.NOTE, hint=hint))
