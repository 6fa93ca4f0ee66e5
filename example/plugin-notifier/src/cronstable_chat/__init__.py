"""The hook of the ``chat`` reporters. A notifier is imported only if a section uses it."""

from collections.abc import Iterable
from dataclasses import replace

from cronstable.api import InvalidSettings, NotifierBackend, Problem, Section, build_secret_schema, hookimpl

SCHEMA = {
    "$id": "https://example.org/cronstable-chat/report.chat.json",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "room": {"type": "string", "pattern": "^https?://", "description": "The URL of the chat room."},
        "token": build_secret_schema("The token that may post there."),
    },
    "examples": [{"room": "https://chat.example.org/rooms/ops", "token": {"fromEnvVar": "CHAT_TOKEN"}}],
}


def parse(section: Section) -> Section:
    """Require both keys. The schema cannot, because it sees a job's section without the keys of ``defaults``."""
    missing = [key for key in ("room", "token") if section.get(key) is None]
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
