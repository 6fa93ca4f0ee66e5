"""The timeouts of a call to a notifier, and the words for its error. The daemon and the contract kit share them."""

from cronstable.model.clock import Seconds
from cronstable.plugin.bugs import Bug, describe_bug
from cronstable.plugin.errors import FactoryError, InvalidSettings, NotDelivered
from cronstable.system.resource_limits import is_resource_limit

SEND_TIMEOUT: Seconds = 60.0
"""The timeout of one send, for a notifier that declares no timeout of its own."""
TIMEOUT_MARGIN: Seconds = 5.0
"""The margin that is added to a notifier's own timeout."""
CREATE_TIMEOUT: Seconds = 30.0


def describe_error(error: Exception) -> Bug:
    """Describe an error for the log. The text of an unexpected error is omitted, because it may contain a secret."""
    if isinstance(error, NotDelivered | InvalidSettings | FactoryError | OSError):
        text = str(error) or type(error).__name__
        place = None
    else:
        bug = describe_bug(error, with_text=False)
        text = f"{bug.summary} in the notifier"
        place = bug.place
    if is_resource_limit(error):
        text += " (at a limit of processes, open files or memory)"
    return Bug(text, place)
