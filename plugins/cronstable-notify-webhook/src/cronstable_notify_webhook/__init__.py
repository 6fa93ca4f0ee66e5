"""The hook of the ``webhook`` reporter. The sending code is imported for the first message."""

import json
from collections.abc import Iterable
from pathlib import Path

from cronstable.api import NotifierBackend, hookimpl
from cronstable_notify_webhook.settings import list_variables, parse


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Register the ``webhook`` reporter."""
    schema = json.loads(Path(__file__).with_name("schema.json").read_bytes())
    yield NotifierBackend(
        name="webhook",
        factory="cronstable_notify_webhook.notifier:make",
        schema=schema,
        parse=parse,
        list_variables=list_variables,
    )
