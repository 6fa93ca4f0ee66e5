"""Formats crontab lines as the import does, without a machine."""

from msgspec.structs import replace

from cronstable_daemon.cli.crontab_import.yaml_text import format_common_file
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.entries import Entry
from cronstable_daemon.system_cron.jobs import Conversion, build_job
from cronstable_daemon.system_cron.machine import Crontab
from cronstable_daemon.system_cron.mail import Mail


def format_lines(lines):
    crontab, setup = Crontab("tab", (), Cron.DEBIAN), Setup(Cron.DEBIAN, {})
    jobs = [
        replace(build_job(Entry(crontab, line), setup, Mail(""), None), name=f"job-{line.number}") for line in lines
    ]
    return format_common_file([Conversion(crontab, setup, jobs)] if jobs else [], has_sendmail=True)
