"""The settings that plugins share for connecting to a server: TLS files, passwords and URLs."""

from __future__ import annotations

from dataclasses import dataclass

from cronstable.model.finding import Problem
from cronstable.model.job import Json
from cronstable.plugin.descriptors import JsonSchema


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


def build_tls_schema(description: str) -> JsonSchema:
    """Return the schema of an optional ``tls`` key, which ``TlsFiles.parse`` reads."""
    return _build_schema(
        description,
        ca="File with the CA that signed the server's certificate.",
        cert="File with the client certificate; needs key.",
        key="File with the private key of cert.",
    )


def build_secret_schema(description: str) -> JsonSchema:
    """Return the schema of an optional password or token, which ``SecretSource.of`` reads."""
    return _build_schema(
        description,
        value="The secret itself.",
        fromFile="File that contains the secret.",
        fromEnvVar="Environment variable that contains the secret.",
    )


def _build_schema(description: str, **keys: str) -> JsonSchema:
    return {
        "description": description,
        "type": ["object", "null"],
        "additionalProperties": False,
        "properties": {key: {"description": text, "type": ["string", "null"]} for key, text in keys.items()},
        "default": None,
    }


def redact_url(url: str) -> str:
    """Replace the user, password and query of ``url`` with asterisks. The URL need not be valid."""
    userinfo, at, rest = url.rpartition("@")
    location, question_mark, _ = rest.partition("?")
    # After a "?", the "@" may be inside a password in the query.
    rest = "***" if "?" in userinfo else f"{location}?***" if question_mark else location
    if not at:
        return rest
    scheme, slashes, _ = userinfo.partition("://")
    return f"{scheme}://***@{rest}" if slashes else f"***@{rest}"
