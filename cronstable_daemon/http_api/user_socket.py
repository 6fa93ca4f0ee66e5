"""The address at which the users of a machine reach the jobs of their own crontabs."""

from typing import Final

USER_SOCKET: Final = "/run/cronstable/users.sock"
"""It is fixed, because a user may be unable to read the configuration."""
