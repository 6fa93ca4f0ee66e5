"""The messages that the notifier contract sends."""

from collections.abc import Collection
from dataclasses import replace
from typing import Final, get_args

from cronstable.api import (
    Alert,
    HealthChange,
    Job,
    Lateness,
    LeaderChange,
    Message,
    QuorumLoss,
    Report,
    template_variables,
)
from cronstable.model.decision import STUCK
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import HealthEvent
from cronstable.testing.admission import NOW

NODE: Final = "nodeseven"
FORGED: Final = "forged"
"""The name of the header, JSON key or form field that appears if a text is not escaped."""
EVALUATED: Final = str(123456789 * 987654321)
"""The number that appears if a template engine or a shell evaluates a text."""

HOSTILE_TEXTS: Final = {
    "quotes and backslashes": 'it\'s "quoted" in C:\\users\\',
    "a piece of JSON": f'a", "{FORGED}": "b',
    "a piece of a URL": f"a&{FORGED}=b#%zz",
    "line breaks": f"a\r\n{FORGED}: b\r\n\r\n.\r\nc\u2028d",
    "format fields": "{0} {missing} %s %(missing)d { {% if",
    "a template": "{{ 123456789 * 987654321 }}",
    "shell syntax": "$((123456789*987654321))",
    "markup": "</pre><b>&amp; ]]> ``` *_[",
    "control characters": "a\0b\x1b[31mc\x07\x7f",
    "letters outside ASCII": "Größe 日本語 \U0001f525 \u202e",
    "a file name that is not UTF-8": "caf\udce9",
    "only white space": " \n",
}


def make_failure(job: Job) -> Report:
    """Return the report of an ordinary failed run."""
    record = RunRecord(
        RunKey("0123456789ab", job.name, NOW),
        Outcome.FAILURE,
        exit_code=3,
        started_at=NOW,
        finished_at=NOW + 2,
        duration=2,
        fail_reason=EndCause(EndKind.EXIT_CODE, exit_code=3).format(),
        stdout="copying\n",
        stderr="the disk is full\n",
        node=NODE,
    )
    return Report("onFailure", job, record, host="machine", node=NODE)


def list_events(job: Job) -> dict[str, Message]:
    """Return a message of each kind, by its description."""
    failure = make_failure(job)
    failed = failure.record
    succeeded = replace(failed, outcome=Outcome.SUCCESS, exit_code=0, fail_reason=None, stderr="")
    manual = replace(failed, key=replace(failed.key, scheduled_at=None, trigger=Trigger.MANUAL))
    node_down = EndCause(EndKind.NODE_DOWN).format()
    bare = RunRecord(failed.key, Outcome.UNKNOWN, exit_code=None, started_at=None, finished_at=NOW, duration=None)
    skipped = replace(bare, key=replace(failed.key, run_id=""), outcome=Outcome.SKIPPED, skip_reason=STUCK)
    return {
        "onFailure": failure,
        "onFailure of a run without captured output": replace(
            failure, record=replace(failed, stdout=None, stderr=None)
        ),
        "onFailure of a manual run, which has no scheduled time": replace(failure, record=manual),
        "onFailure of an interrupted run": replace(failure, record=replace(bare, fail_reason=node_down)),
        "onPermanentFailure": replace(failure, event="onPermanentFailure", blocked=("upload",)),
        "onSuccess": replace(failure, event="onSuccess", record=succeeded),
        "onLate": replace(failure, event="onLate", record=bare, facts=Lateness("lateAfter", 60, 90)),
        "an alert": replace(failure, alert=Alert("failing", 1, NOW)),
        "an alert about a skipped occurrence": replace(failure, record=skipped, alert=Alert("failing", 1, NOW)),
        "the reminder of an alert": replace(failure, alert=Alert("reminder", 2, NOW, last_success_at=NOW - 60)),
        "the end of an alert": replace(failure, event="onSuccess", record=succeeded, alert=Alert("recovered", 2, NOW)),
        "a LeaderChange": LeaderChange(NODE, is_leader=True, leader=NODE, at=NOW),
        "a LeaderChange without a leader": LeaderChange(NODE, is_leader=False, leader=None, at=NOW),
        "a QuorumLoss": QuorumLoss(NODE, NOW),
        "a QuorumLoss in which no node leads": QuorumLoss(NODE, NOW, quorate=True),
        **{f"the HealthChange {event}": HealthChange(event, NODE, NOW, "a detail") for event in get_args(HealthEvent)},
    }


def choose_ordinary(job: Job, ignores: Collection[str]) -> Message:
    """Return the report of a failed run, or else the first message whose event the notifier does not ignore."""
    for message in list_events(job).values():
        if template_variables(message)["event"] not in ignores:
            return message
    raise AssertionError("The harness's `ignores` lists every event. Remove those that the notifier sends.")


def list_hostile(job: Job) -> dict[str, Message]:
    """Return messages with each of the ``HOSTILE_TEXTS``, and with long texts, by their descriptions."""
    failure = make_failure(job)
    messages: dict[str, Message] = {}
    for kind, text in {**HOSTILE_TEXTS, "200,000 characters": "long " * 40_000}.items():
        record = replace(failure.record, stdout=text, stderr=text, fail_reason=text)
        messages[f"a report with {kind} in its output and reason"] = replace(failure, record=record)
        messages[f"a QuorumLoss with {kind} in its detail"] = QuorumLoss(NODE, NOW, detail=text)
    odd_job = replace(job, name='Größe "日本"/a&b')
    messages["a report with quotes and letters outside ASCII in the job's name"] = make_failure(odd_job)
    return messages
