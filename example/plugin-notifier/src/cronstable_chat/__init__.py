"""The hook of the ``chat`` reporter. The notifier is imported only if a section uses it."""

from collections.abc import Iterable

from cronstable.api import NotifierBackend, hookimpl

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
    "required": ["room", "token"],
    "properties": {
        "room": {"type": "string", "pattern": "^https?://", "description": "The URL of the chat room."},
        "token": {**SECRET, "description": "The token that may post there."},
    },
    "examples": [{"room": "https://chat.example.org/rooms/ops", "token": {"fromEnvVar": "CHAT_TOKEN"}}],
}


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Register ``chat`` as a key of each ``report`` section."""
    yield NotifierBackend(name="chat", factory="cronstable_chat.notifier:Chat", schema=SCHEMA)
