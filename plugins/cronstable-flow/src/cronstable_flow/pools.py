"""Reads and checks the keys ``pools`` and ``pool``."""

from collections.abc import Collection, Mapping
from typing import Any, Final

from cronstable.api import Problem, RuleContext, Severity, is_printable
from cronstable_flow import POOL_KEY, POOLS_KEY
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
    if POOL_KEY not in context.keys:
        if pools:
            message = "no job can use a pool, because another plugin owns the job key `pool`"
            context.report(Problem((POOLS_KEY,), message, hint="remove `pools` or that plugin"))
        return {}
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
        if POOLS_KEY not in context.keys:
            hint = "another plugin owns the key `pools`; remove `pool` or that plugin"
        allowed = () if meant or len(pools) > _MAX_LISTED else tuple(pools)
        context.report(Problem(("pool",), f"unknown pool {quote(wanted)}", allowed=allowed, hint=hint), job.name)
    return by_job


def report_unused(context: RuleContext, used: Collection[str]) -> None:
    """Report each pool that no job uses. Nothing else would reveal a forgotten ``pool`` key."""
    for name in context.sections.get(POOLS_KEY, {}) if POOL_KEY in context.keys else ():
        if name not in used:
            hint = f"write `pool: {quote(name)[1:-1]}` in jobs or under `defaults`"
            context.report(Problem((POOLS_KEY, name), "no job uses this pool", Severity.NOTE, hint=hint))
