"""Writes plans as YAML, and reads those of ``rare_cases.yaml``. A written plan does not depend on the generator."""

from dataclasses import fields, is_dataclass
from pathlib import Path

import yaml

from tests.fates.flow.plan import FlowJob, Pool
from tests.fates.plan import Fault, JobSpec, Plan


def format_plan(name, plan):
    """Return an entry for ``rare_cases.yaml``. Defaults are left out."""
    lines = [f"{name}:", *(f"  {key}: {getattr(plan, key)}" for key in ("setup", "seed", "machines"))]
    for key in ("jobs", "faults"):
        lines.append(f"  {key}:")
        for each in getattr(plan, key):
            text = yaml.safe_dump(_to_plain(each), default_flow_style=True, sort_keys=False, width=1000)
            lines.append(f"    - {text.rstrip()}")
    return "\n".join(lines) + "\n"


def _to_plain(value):
    if not is_dataclass(value):
        return value
    changed = {f.name: _to_plain(held) for f in fields(value) if (held := getattr(value, f.name)) != f.default}
    return changed | ({"flow": True} if isinstance(value, FlowJob) else {})


def parse_plans(text):
    """Return the plans of a YAML text by name."""
    return {name: _make_plan(**entry) for name, entry in yaml.safe_load(text).items()}


def _make_plan(jobs, faults, **keys):
    return Plan(jobs=tuple(_make_job(**job) for job in jobs), faults=tuple(Fault(**f) for f in faults or ()), **keys)


def _make_job(flow=False, **keys):
    if "pool" in keys:
        keys["pool"] = Pool(**keys["pool"])
    if "after" in keys:
        keys["after"] = tuple(map(tuple, keys["after"]))
    return (FlowJob if flow else JobSpec)(**keys)


def read_rare_cases():
    return parse_plans(Path(__file__).with_name("rare_cases.yaml").read_text())
