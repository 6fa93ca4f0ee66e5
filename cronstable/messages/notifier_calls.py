"""The timeouts of a call to a notifier, and the words for its error. The daemon and the contract kit share them."""

from cronstable.model.clock import Seconds
from cronstable.plugin.errors import FactoryError, InvalidSettings, NotDelivered
from cronstable.system.resource_limits import is_resource_limit

SEND_TIMEOUT: Seconds = 60.0
"""The timeout of one send, for a notifier that declares no timeout of its own."""
TIMEOUT_MARGIN: Seconds = 5.0
"""The margin that is added to a notifier's own timeout."""
CREATE_TIMEOUT: Seconds = 30.0


def describe_error(error: Exception) -> str:
    """Describe an error for the log. The text of an unexpected error is omitted, because it may contain a secret."""
    is_known = isinstance(error, NotDelivered | InvalidSettings | FactoryError | OSError)
    text = (str(error) or type(error).__name__) if is_known else f"{type(error).__name__} in the notifier"
    return f"{text} (at a limit of processes, open files or memory)" if is_resource_limit(error) else text
