"""Finds and reads the files of test cases."""

from pathlib import Path

import yaml

CASES = Path(__file__).with_name("cases")


def read_case(path):
    """Parse with libyaml if PyYAML has it, because each pytest worker reads hundreds of cases while it collects."""
    return yaml.load(path.read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
