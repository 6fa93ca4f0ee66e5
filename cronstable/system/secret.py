"""Reads secrets for plugins on demand, without blocking the event loop or exposing their values."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field

from cronstable.model.clock import Seconds
from cronstable.model.finding import Problem
from cronstable.model.job import Json
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.mounts import FILE_LANE
from cronstable.system.text_files import read_secret_file
lazy from cronstable.plugin.contract.host import Host

READ_TIMEOUT: Seconds = 10.0


class UnreadableSecret(InvalidSettings):
    """A secret's file cannot be read now. Its share may be down, or the file may be in the middle of a rotation."""


class _Empty(InvalidSettings):
    """A secret is empty."""


@dataclass(frozen=True, slots=True)
class SecretSource:
    """A secret given as ``value``, ``fromFile`` or ``fromEnvVar``, in that precedence. ``repr`` hides the value."""

    value: str | None = field(default=None, repr=False)
    from_file: str | None = None
    from_env_var: str | None = None

    @classmethod
    def of(cls, source: Json) -> SecretSource | None:
        """Parse a configured secret, or return None if there is none. A plain string is the secret itself."""
        if isinstance(source, str):
            return cls(value=source)
        if not isinstance(source, dict):
            return None
        values = map(source.get, ("value", "fromFile", "fromEnvVar"))
        texts = [value if isinstance(value, str) else None for value in values]
        return cls(*texts) if any(text is not None for text in texts) else None

    async def reveal(self, host: Host) -> str:
        """Return the secret. Files are read on every call, so a rotated secret takes effect at once.

        Raise ``InvalidSettings`` if it is empty or unreadable. The error never quotes the content.
        """
        if self.value is not None:
            return self._require_nonempty(self.value, "value")
        if self.from_file is None:
            return self._read()
        lane = f"secrets{FILE_LANE}{self.from_file}"
        try:
            return await host.threads.run(self._read, timeout=READ_TIMEOUT, lane=lane)
        except TimeoutError:
            problem = Problem(("fromFile",), f"reading {self.from_file} took longer than {READ_TIMEOUT:g} s")
            raise UnreadableSecret([problem]) from None

    async def reveal_optional(self, host: Host) -> str | None:
        """Return the secret as ``reveal`` does, or None if it is empty. Use it where empty means "off"."""
        try:
            return await self.reveal(host)
        except _Empty:
            return None

    def _read(self, environ: Mapping[str, str] = os.environ) -> str:
        if self.from_file is None:
            name = self.from_env_var or ""
            return self._require_nonempty(environ.get(name, ""), "fromEnvVar")
        try:
            text = read_secret_file(self.from_file)
        except OSError as error:
            raise UnreadableSecret([Problem(("fromFile",), f"the secret cannot be read: {error.strerror}")]) from None
        return self._require_nonempty(text, "fromFile")

    def _require_nonempty(self, text: str, key: str) -> str:
        if not text:
            raise _Empty([Problem((key,), "the secret is empty")])
        return text
