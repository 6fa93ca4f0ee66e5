"""Formats crontab lines as the import does, without a machine."""

from msgspec.structs import replace

from cronstable.cli.crontab_import.crons import Cron, Setup
from cronstable.cli.crontab_import.entries import Entry
from cronstable.cli.crontab_import.jobs import Conversion, build_job
from cronstable.cli.crontab_import.machine import Crontab
from cronstable.cli.crontab_import.mail import Mail
from cronstable.cli.crontab_import.yaml_text import format_common_file


def format_lines(lines):
    crontab, setup = Crontab("tab", (), Cron.DEBIAN), Setup(Cron.DEBIAN, {})
    jobs = [
        replace(build_job(Entry(crontab, line), setup, Mail(""), None), name=f"job-{line.number}") for line in lines
    ]
    return format_common_file([Conversion(crontab, setup, jobs)] if jobs else [], has_sendmail=True)
