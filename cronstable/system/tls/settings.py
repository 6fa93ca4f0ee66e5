"""The parsed ``tls`` section of a plugin that connects to a server."""

from dataclasses import dataclass

from cronstable.model.finding import Problem
from cronstable.model.job import Json


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths in a ``tls`` section. It is false if there are none. ``cert`` and ``key`` are both set or both None."""

    ca: str | None = None
    cert: str | None = None
    key: str | None = None

    def __bool__(self) -> bool:
        return any((self.ca, self.cert, self.key))

    @classmethod
    def parse(cls, value: Json, problems: list[Problem]) -> TlsFiles:
        """Parse the value of the key ``tls``, and add its mistakes to ``problems``."""
        if not isinstance(value, dict):
            return cls()
        paths: dict[str, str] = {}
        for key in ("ca", "cert", "key"):
            path = value.get(key)
            if isinstance(path, str) and path.strip():
                paths[key] = path
            elif path is not None:
                problems.append(Problem(("tls", key), f"tls.{key} must not be blank", hint="leave the key out"))
        for present, required in (("cert", "key"), ("key", "cert")):
            if present in paths and value.get(required) is None:
                message = f"tls.{present} needs tls.{required}"
                problems.append(Problem(("tls", present), message, hint="give both or neither"))
        return cls(**paths)
