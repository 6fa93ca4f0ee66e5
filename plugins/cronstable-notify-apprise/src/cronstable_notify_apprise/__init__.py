"""The hook of the ``apprise`` reporter. Apprise is imported only if a section uses it."""

import json
from collections.abc import Iterable
from pathlib import Path

from cronstable.api import NotifierBackend, hookimpl
from cronstable_notify_apprise.settings import parse


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Register the ``apprise`` reporter."""
    schema = json.loads(Path(__file__).with_name("schema.json").read_bytes())
    yield NotifierBackend(
        name="apprise",
        factory="cronstable_notify_apprise.notifier:make",
        schema=schema,
        parse=parse,
        closes_incidents=True,
        list_variables=lambda settings: ("subject", "short_message"),
    )
