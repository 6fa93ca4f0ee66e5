"""Exceptions raised by plugins and by the plugin loader."""

from collections.abc import Sequence

from cronstable.model.clock import Seconds
from cronstable.model.finding import Problem
lazy from cronstable.plugin.contract.notifier import Notifier


class PluginError(Exception):
    """A plugin could not be used."""


class FactoryError(PluginError):
    """The ``"module:attribute"`` in ``target`` could not be imported. The plugin has not seen any settings yet."""

    def __init__(self, plugin: str, target: str, failure: str) -> None:
        super().__init__(f"plugin {plugin} cannot be used: {target} {failure}")
        self.target = target
        self.failure = failure


class InvalidSettings(Exception):
    """A section matches its schema but cannot be used. A descriptor's ``parse`` raises this.

    ``problems`` has one entry per mistake, with paths relative to the section.
    """

    def __init__(self, problems: Sequence[Problem]) -> None:
        super().__init__("; ".join(p.message for p in problems))
        self.problems = tuple(problems)


class NotDelivered(Exception):
    """``Notifier.send`` could not deliver a message. The reason is logged, so it must contain no secret.

    ``retry`` means that another attempt may succeed. ``after`` is the delay that the recipient requested.
    ``partial`` means that some recipients got the message, so an alert must not be sent again.
    ``rest`` is a notifier for only those recipients who may still get the message. The host tries it for 24 hours.
    """

    def __init__(
        self,
        reason: str,
        *,
        retry: bool = False,
        after: Seconds | None = None,
        partial: bool = False,
        rest: Notifier | None = None,
    ) -> None:
        super().__init__(reason)
        self.retry = retry
        self.after = after
        self.partial = partial
        self.rest = rest
