"""The hook of the ``chat`` reporters. A notifier is imported only if a section uses it."""

from collections.abc import Iterable
from dataclasses import replace

from cronstable.api import InvalidSettings, NotifierBackend, Problem, Section, hookimpl

# The host recognizes a secret by these three keys. It checks that the secret can be read, and masks it in output.
SECRET = {
    "type": "object",
    "additionalProperties": False,
    "properties": {key: {"type": "string"} for key in ("value", "fromFile", "fromEnvVar")},
}
SCHEMA = {
    "$id": "https://example.org/cronstable-chat/report.chat.json",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "room": {"type": "string", "pattern": "^https?://", "description": "The URL of the chat room."},
        "token": {**SECRET, "description": "The token that may post there."},
    },
    "examples": [{"room": "https://chat.example.org/rooms/ops", "token": {"fromEnvVar": "CHAT_TOKEN"}}],
}


def parse(section: Section) -> Section:
    """Require both keys. The schema cannot, because it sees a job's section without the keys of ``defaults``."""
    missing = [key for key in ("room", "token") if key not in section]
    if missing:
        raise InvalidSettings(
            [Problem((), f"`{key}` is missing", hint="add it here or in `defaults`") for key in missing]
        )
    return section


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Register ``chat`` and ``chatLeader`` as keys of each ``report`` section."""
    chat = NotifierBackend(name="chat", factory="cronstable_chat.notifier:Chat", schema=SCHEMA, parse=parse)
    yield chat
    schema = {**SCHEMA, "$id": "https://example.org/cronstable-chat/report.chatLeader.json"}
    yield replace(chat, name="chatLeader", factory="cronstable_chat.leader:LeaderChat", schema=schema)
