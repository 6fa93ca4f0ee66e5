"""The answers to POST requests, and their record."""

from typing import Annotated, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.audit import StandingName
from cronstable_daemon.http_api.common import OnlyTrue, TaggedJson, Time, one_of
from cronstable_daemon.http_api.jobs import JobsPauseJson, PauseStateJson
from cronstable_daemon.http_api.refusal_codes import CodedJson
from cronstable_daemon.http_api.requests import RerunStepJson
from cronstable_daemon.http_api.strangers import Public


class StartWarningJson(TypedDict, total=False):
    warning: str
    overlaps: list[str]


class StartedJson(StartWarningJson):
    started: str
    run_id: str
    duplicate: NotRequired[bool]
    idempotency_scope: NotRequired[Annotated[str, one_of("cluster", "node")]]


class RerunStatusJson(TypedDict):
    job: str
    scheduled_at: Time
    status: Annotated[str, one_of("pending", "success", "failure", "cancelled", "interrupted", "skipped", "unknown")]
    detail: NotRequired[Annotated[str, Meta(description="What the occurrence waits for, or why it was skipped.")]]
    standing: NotRequired[StandingName]
    text: NotRequired[str]
    cause: NotRequired[Annotated[str, Meta(description="The cause of the `standing`, as in the audit.")]]


class RerunItemJson(RerunStatusJson):
    attempt: int


class RerunTargetJson(TypedDict):
    job: str
    node: NotRequired[str]


class RerunsJson(RerunTargetJson, CodedJson):
    dry_run: bool
    occurrences: list[RerunItemJson]
    spared: NotRequired[list[RerunItemJson]]
    refusal: NotRequired[str]
    repeats: NotRequired[Annotated[OnlyTrue, Meta(description="`force` would override the refusal.")]]
    warning: NotRequired[str]


class RefusedRerunJson(RerunTargetJson, CodedJson):
    reason: str
    temporary: bool


class RerunBatchJson(TypedDict):
    dry_run: bool
    reruns: list[RerunsJson]
    left_out: list[RefusedRerunJson]


class RerunRowJson(RerunStatusJson, total=False):
    """An occurrence with the `node` of its rerun."""

    attempt: int
    node: str


class RerunProgressJson(TypedDict):
    """Send each body in `next`, and its own `next`, before the following one. The step has then ended."""

    ended: list[RerunRowJson]
    left_out: list[RefusedRerunJson]
    waiting: NotRequired[RerunRowJson]
    next: list[RerunStepJson]


class DismissedSeriesJson(TypedDict):
    first: Time
    last: Time
    count: int
    cause: str
    text: str


class DismissedJson(TypedDict):
    job: str
    dry_run: bool
    count: int
    dismissed: list[DismissedSeriesJson]
    blocks: list[str]
    started: NotRequired[list[RerunItemJson]]
    incident: NotRequired[str]
    warning: NotRequired[str]


class CancelledOnNodeJson(TypedDict):
    node: str
    instances: int
    retry: bool
    waiting: NotRequired[int]


class CancelledJson(TypedDict):
    cancelled: str
    instances: int
    nodes: NotRequired[list[CancelledOnNodeJson]]
    unconfirmed: NotRequired[list[str]]
    note: NotRequired[str]


class PauseEffectsJson(TypedDict, total=False):
    shortens: Annotated[list[JobsPauseJson], Meta(description="The pauses that end sooner. A resume omits one's own.")]
    keeps: Annotated[list[JobsPauseJson], Meta(description="The pauses that stay because of `keepOthers`.")]
    warning: str
    blocks: Annotated[list[str], Meta(description="The descendants that the pause stops too.")]
    hidden_blocks: Annotated[int, Meta(description="How many more it stops, which the token does not reach.")]


class ChangeJson(PauseEffectsJson, total=False):
    count: Annotated[int, Meta(description="The changed jobs. A resume counts only those that were paused.")]
    confirmed: bool
    message: str
    in_maintenance: NotRequired[
        Annotated[OnlyTrue, Meta(description="A maintenance window outlasts this resume or unmute. See `warning`.")]
    ]


class PausedJson(ChangeJson):
    paused: PauseStateJson | None


class MutedJson(ChangeJson):
    """`shortens` and `keeps` are about mutes. `confirmed` means that each node that is up has the change.

    After an unmute, `count` has only the jobs that were muted.
    """

    muted: PauseStateJson | None


class DrainedJson(TypedDict):
    node: Public[str]
    drained: Public[bool]
    running: Public[int]
    idle: Public[bool]
    message: NotRequired[Public[str]]


class ShuttingDownJson(TypedDict):
    shuttingDown: OnlyTrue


class ActionJson(TypedDict):
    at: Time
    node: Annotated[str, Meta(description="The node that has received the request, or has reloaded.")]
    action: Annotated[
        str,
        one_of(
            "start",
            "rerun",
            "cancel",
            "dismiss",
            "confirm",
            "pause",
            "resume",
            "mute",
            "unmute",
            "drain",
            "undrain",
            "shutdown",
            "reload",
        ),
    ]
    forced: bool
    jobs: list[str]
    patterns: list[str]
    detail: str
    caller: Annotated[str, Meta(description="The token's label, or PERSON via LABEL. It is empty for a reload.")]
    by: Annotated[str, Meta(description="The name that the caller has given itself, if any. Nothing verifies it.")]
    reason: str
    outcome: Annotated[str, one_of("done", "refused", "unknown")]
    result: str
    tokens: Annotated[list[str], Meta(description="The labels of the tokens that a reload has changed.")]


class ActionsJson(TaggedJson):
    actions: list[ActionJson]
    problems: Annotated[list[str], Meta(description="Why actions may be missing.")]
    truncated: NotRequired[OnlyTrue]
