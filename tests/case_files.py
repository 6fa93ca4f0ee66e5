"""Reads the YAML files of test cases."""

import yaml


def read_case(path):
    """Parse with libyaml if PyYAML has it, because each pytest worker reads hundreds of cases while it collects."""
    return yaml.load(path.read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
