"""The codes of a node's refusals. A client decides by the code, and words a refusal from its values."""

from enum import StrEnum
from typing import Annotated, TypedDict

from msgspec import Meta, Struct

from cronstable_daemon.http_api.strangers import Public

type Values = dict[str, str | int | list[str]]


class Code(StrEnum):
    """The comments name the values. A code is public, and docs/reference/http-api.md lists it."""

    OTHER = "other"

    # The request is wrong.
    BAD_FIELD = "bad-field"  # field, expected
    BAD_TIME = "bad-time"  # field, first_year, last_year
    BAD_PAUSE_LENGTH = "bad-pause-length"  # max_seconds
    BAD_PAUSE_END = "bad-pause-end"  # max_seconds
    UNKNOWN_KEY = "unknown-key"  # key
    UNKNOWN_JOB = "unknown-job"  # job, which may be a pattern; left_out, if errors in the files have cost jobs
    TOKEN_NEEDED = "token-needed"

    # Another node may answer differently.
    NO_ROUTE = "no-route"  # path
    NO_TOKENS = "no-tokens"
    FOREIGN_HOST = "foreign-host"  # host
    WRONG_NODE = "wrong-node"

    # The job's state forbids it.
    DISABLED = "disabled"
    QUEUE_FULL = "queue-full"
    ALREADY_RUNNING = "already-running"
    SLOT_HELD = "slot-held"  # node
    RUNNING_ELSEWHERE = "running-elsewhere"  # nodes, run, policy, cause
    MAY_BE_RUNNING = "may-be-running"  # node, nodes, run, cause
    NOT_RUNNING = "not-running"
    NOT_RUNNING_HERE = "not-running-here"  # node, note

    # Force would override it. Each has the value `cause`, which is the text without its advice.
    MUST_WAIT = "must-wait"
    NOT_ADMITTED = "not-admitted"
    RETRY_RUNNING = "retry-running"
    DISMISSED = "dismissed"
    INTERRUPTED = "interrupted"
    START_DATE_IN_DOUBT = "start-date-in-doubt"
    RERUN_DATE_IN_DOUBT = "rerun-date-in-doubt"
    CHILD_NOT_DONE = "child-not-done"
    MAY_HAVE_SUCCEEDED = "may-have-succeeded"  # confirm, a command
    RETRY_MAY_HAVE_SUCCEEDED = "retry-may-have-succeeded"  # confirm
    BEFORE_JOB = "before-job"
    NO_RESULT = "no-result"
    NO_SUCCESSOR = "no-successor"


class CodedJson(TypedDict, total=False):
    code: Public[Annotated[str, Meta(examples=[code.value for code in Code], description="Why it is refused.")]]
    values: Public[Annotated[Values, Meta(description="The facts that belong to `code`.")]]


class Refusal(Struct, frozen=True):
    """A refusal's text in the words of the API, with its code and its values."""

    text: str
    code: str = Code.OTHER
    values: Values = {}

    def to_fields(self) -> CodedJson:
        """Return the fields that stand beside the text in an answer."""
        return {"code": self.code, "values": self.values} if self.values else {"code": self.code}


def advise_force(code: Code, cause: str, advice: str, **values: str) -> Refusal:
    """Return a refusal that force would override. A client has its own words for the ``advice``."""
    return Refusal(f"{cause}; {advice}", code, {"cause": cause, **values})
