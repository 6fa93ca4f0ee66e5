"""Formats crontab lines as the import does, without a machine."""

from cronstable.cli.crontab_import.crons import DEBIAN
from cronstable.cli.crontab_import.entries import Entry
from cronstable.cli.crontab_import.jobs import build_job
from cronstable.cli.crontab_import.machine import Crontab
from cronstable.cli.crontab_import.yaml_text import format_yaml


def format_lines(lines):
    crontab = Crontab("tab", "", DEBIAN)
    jobs = [build_job(Entry(crontab, line), f"job-{line.number}", {}, lambda *_: None) for line in lines]
    return format_yaml(jobs, has_sendmail=True)
