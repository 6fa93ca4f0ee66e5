"""Names messages and their pages in the dashboard."""

from urllib.parse import quote

from cronstable.messages.group_text import list_jobs
from cronstable.model.printable import format_names
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, Message, QuorumLoss, Report


def name_event(message: Message) -> str:
    """Return the hook or the event that a message is for."""
    match message:
        case Report():
            return "alert" if message.alert else message.event
        case LeaderChange():
            return "leader_change"
        case QuorumLoss():
            return "quorum_loss"
        case HealthChange():
            return message.event


def describe_message(message: Message) -> str:
    """Return the subject of a message for a log line."""
    if isinstance(message, Report) and message.group is not None:
        return f"jobs {format_names(list_jobs(message), 1)}: alert"
    subject = f"job {message.job.name}" if isinstance(message, Report) else "notify"
    return f"{subject}: {name_event(message)}"


def name_page(report: Report) -> str:
    """Return the dashboard's page for the report's run or skip, or else for its job."""
    key = report.record.key
    job = f"jobs/job/{quote(report.job.name, safe='')}"
    has_undone = report.alert is not None and report.alert.undone
    if has_undone or report.group is not None:
        return "incidents"
    if report.event == "onLate" or not (key.run_id or key.scheduled_at):
        return f"{job}/history"
    return f"{job}/log/{quote(key.run_id, safe='')}" if key.run_id else f"{job}/why/{key.scheduled_at}"
