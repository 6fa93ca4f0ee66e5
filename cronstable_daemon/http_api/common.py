"""What many answers share, and the answer to a failed request."""

from typing import TYPE_CHECKING, Annotated, Any, NotRequired, TypedDict

from msgspec import Meta

from cronstable_daemon.http_api.refusal_codes import CodedJson
from cronstable_daemon.http_api.strangers import Public

if TYPE_CHECKING:
    from cronstable.api import Json as Json
else:
    Json = Any  # msgspec cannot describe a recursive alias.


def one_of(*words: str) -> Meta:
    """List all of today's values of a text. They are no ``enum``, because a client must accept a newer node's too."""
    return Meta(examples=[*words])


JsonObject = dict[str, Json]
"""An object whose keys a user or a plugin chooses."""
Time = Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
OnlyTrue = Annotated[bool, Meta(examples=[True])]
"""A flag that is left out instead of being false."""
RunsSource = Annotated[str, one_of("local", "store", "peers", "none")]


class Answer(TypedDict):
    """Any type of this package. A plain dictionary does not pass for it."""


class LimitedJson(TypedDict):
    """``truncated`` says that a limit has left entries out."""

    truncated: NotRequired[Public[OnlyTrue]]


class TaggedJson(TypedDict, total=False):
    tags: Public[Annotated[list[str], Meta(description="The values of `tag`.")]]


class ZonedJson(TypedDict):
    """Names a job's time zone. None stands for the node's local time."""

    timezone: Public[str | None]


class FindingJson(TypedDict):
    message: Public[str]


class RefusalJson(CodedJson, total=False):
    admission: Public[
        Annotated[
            str,
            one_of("wait", "skip"),
            Meta(description="A forced start would override this refusal. The cause of a wait may pass."),
        ]
    ]
    overlaps: Public[list[str]]
    repeats: Public[
        Annotated[OnlyTrue, Meta(description="`?onRepeat=refuse` has caused this refusal, or a rerun needs `force`.")]
    ]


class ErrorJson(RefusalJson):
    """The body of every error response."""

    error: Public[str]
