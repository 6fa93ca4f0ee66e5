"""Writes plans as YAML, and reads those of ``rare_cases.yaml``. A written plan does not depend on the generator."""

from dataclasses import fields, is_dataclass
from pathlib import Path

import yaml

from tests.seeded.plan import Event, Job, Plan, Pool


def format_plan(name, plan):
    """Return an entry for ``rare_cases.yaml``. Defaults are left out."""
    settings = _to_plain(plan)
    lists = {key: settings.pop(key) for key in ("jobs", "events")}
    lines = [f"{name}:", *(f"  {line}" for line in yaml.safe_dump(settings, sort_keys=False).splitlines())]
    for key, values in lists.items():
        lines.append(f"  {key}:")
        for each in values:
            text = yaml.safe_dump(_to_plain(each), default_flow_style=True, sort_keys=False, width=1000)
            lines.append(f"    - {text.rstrip()}")
    return "\n".join(lines) + "\n"


def _to_plain(value):
    if not is_dataclass(value):
        return value
    return {f.name: _to_plain(member) for f in fields(value) if (member := getattr(value, f.name)) != f.default}


def parse_plans(text):
    """Return the plans of a YAML text by name."""
    return {name: _make_plan(**entry) for name, entry in yaml.load(text, yaml.CSafeLoader).items()}


def _make_plan(jobs, events, **keys):
    return Plan(jobs=tuple(_make_job(**job) for job in jobs), events=tuple(Event(**e) for e in events or ()), **keys)


def _make_job(pool=None, **keys):
    return Job(pool=pool and Pool(**pool), **{key: _freeze(value) for key, value in keys.items()})


def _freeze(value):
    return tuple(map(_freeze, value)) if isinstance(value, list) else value


def read_rare_cases():
    return parse_plans(Path(__file__).with_name("rare_cases.yaml").read_text())
