"""Decides by its name and its value whether a variable, a parameter or a key is secret."""

import re
from functools import lru_cache
from typing import Final

_WORD_BOUNDARY: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])|[^A-Za-z0-9]+")
_CERTAIN_NAME: Final = re.compile(
    r"passw|pass_word|passphrase|passcode|secret|token|(api|access|private)_?key"
    # This takes `PASS`, `DB_PASS` and `DBPASS`, and excludes `PASS_RATE` and `BYPASS`.
    r"|^pass\d*$|(?<=.)(?<!by)(?<!com)(?<!multi)pass\d*($|_)"
)
"""The words that leave little doubt. They are among those of ``_SECRET_NAME``."""
_SECRET_NAME: Final = re.compile(
    # Match anywhere, since many names have no word separators; "curl" is not a URL.
    rf"{_CERTAIN_NAME.pattern}|pwd|credential|dsn|cookie|webhook|bearer|(?<!c)url"
    r"|(auth|signing|encryption|ssh)_?key"
    # Match at the end of a word. This excludes `passage`, `keyboard`, `monkey` and `maxKeys`.
    r"|(pass|(?<!mon)(?<!tur)key)\d*($|_)|(^|(?<!max)(?<!min)(?<!num)_)keys($|_)|values?$"
    # Match whole words only. This excludes `author` and `spin`.
    r"|(^|_)(o?auth\d*|authorization|authentication|headers|jwt|otp|pin|uri)($|_)"
)


def looks_secret(name: str) -> bool:
    """Return True if the name of a variable, key or header suggests that its value is secret."""
    return _SECRET_NAME.search(_separate_words(name)) is not None


def _separate_words(name: str) -> str:
    return _WORD_BOUNDARY.sub("_", name).lower()


# Cached, because thousands of jobs use the same few keys.
key_looks_secret: Final = lru_cache(maxsize=1024)(looks_secret)


_WORD: Final = r"(?:[A-Z]?[a-z]{1,15}|[A-Z]{1,15})[0-9]{0,4}|[0-9]{1,4}"
_WORDS: Final = rf"(?:{_WORD})(?:[-_./:]\.?(?:{_WORD})){{0,11}}"
"""Text that people write, such as ``scram-sha-256``. A generated secret mixes letters and digits more."""
_NUMBER: Final = r"-?[0-9]{1,10}(\.[0-9]{1,6})? ?([a-z]{1,7}|[KMG]i?B?)?"
_HOST: Final = r"(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|\[?[0-9a-f]*:[0-9a-f]*:[0-9a-f:]*\]?)(:[0-9]{1,5})?"
_SEGMENTS: Final = r"[\w.@,: /\\-]{0,255}"
_SYSTEM_PATH: Final = rf"/(app|certs|config|data|etc|home|mnt|opt|root|run|secrets|srv|tmp|usr|var|vault)/{_SEGMENTS}"
_NO_ADDRESS: Final = r"(?!.*(hook|(?<!c)url|uri|dsn))"
"""A path in a web address can be its secret."""

_PLAIN_SETTINGS: Final = (
    # Switches.
    (r".*", r"(?i:true|false|none|null|enabled|disabled)"),
    # Directories and files.
    (r"(old)?pwd", r"(/|[A-Za-z]:\\).*"),
    (rf"{_NO_ADDRESS}.*", _SYSTEM_PATH),
    (r".*_(file|dir|directory|folder|sock|socket)", rf"(/|~/|\.\.?/|[A-Za-z]:\\){_SEGMENTS}|(?=.*[./]){_WORDS}"),
    (rf"{_NO_ADDRESS}.*_path", rf"(?=.*/)[~.]{{0,2}}/?{_WORDS}/?"),
    # Quantities.
    (r"(.*_)?(max|min|num|total|input|output)_(.*_)?tokens|.*tokens_per_.*", _NUMBER),
    (
        r".*_(port|ttl|timeout|lifetime|expiry|expiration|expires|expires_in|max_age|interval|leeway|limit|budget"
        r"|count|size|length|bits|rounds|iterations|cost|retries|ms|seconds|minutes|hours|days)",
        _NUMBER,
    ),
    # Servers, with the variables that Kubernetes and Docker set for each service.
    (r".*_(host|hostname|addr|address|domain)", rf"\.?{_HOST}"),
    (r".*_service_port_.*", r"[0-9]{1,5}"),
    (r".*_port(_[0-9]+_(tcp|udp|sctp)(_proto)?)?", rf"(tcp|udp|sctp)(://{_HOST})?"),
    (r"(.*_)?(o?auth[0-9]*|token|jwt)_(url|uri|endpoint|issuer)", rf"https?://{_HOST}(/{_WORDS})?/?"),
    # Choices. These words cannot name the owner of a secret, as `user` does in `PASSWORD_USER`.
    (r".*_(type|mode|method|mechanism|scheme|strategy|algorithm|alg|format|policy|version|region|name|model)", _WORDS),
    (r"(.*_)?auth_(user|username|provider|backend|source|database|realm)|(.*_)?(sort|partition)_key", _WORDS),
    (r"ssh_askpass_require", _WORDS),
    # The fingerprints of public keys in Docker's official images.
    (r"gpg_keys?", r"[0-9A-F]{40}(\s+[0-9A-F]{40})*"),
)
"""Patterns for the name and the value of a variable that only mentions a secret. They are compiled on first use.

A name alone proves nothing: ``PWD`` is a password in ODBC, and ``PASSWORD_FILE`` may hold the file's content.
"""


def is_plain_setting(name: str, value: str) -> bool:
    """Return True if the name only mentions a secret, as in ``MAX_TOKENS=1000``."""
    words = _separate_words(name)
    return any(re.fullmatch(names, words) and re.fullmatch(values, value) for names, values in _PLAIN_SETTINGS)


_PUBLIC_WHEN_PLAIN: Final = re.compile(r"(^|_)(ur[il]s?|values?)$")


def is_secret_variable(name: str, value: str) -> bool:
    """Return True if the value of an environment variable must be masked in output.

    A URL counts only if it has user info or a query. Otherwise every address that a job prints would be masked. A plain
    setting does not count, such as a switch, a limit or the path of a secret's file.
    """
    if not key_looks_secret(name) or is_plain_setting(name, value):
        return False
    rest_of_name = _PUBLIC_WHEN_PLAIN.sub("", _separate_words(name))
    has_user_info = "://" in value.rpartition("@")[0]
    has_query = "://" in value and "?" in value
    return looks_secret(rest_of_name) or has_user_info or has_query


def is_certain_secret(name: str, default: str) -> bool:
    """Apply the rule for variables with only its most certain words. It is for parameters, where a mistake costs more.

    A secret parameter is missing from the history, and its run loses its retry at a restart.
    """
    if _CERTAIN_NAME.search(_separate_words(name)) is None:
        return False
    is_placeholder = default.lower() in ("none", "null")  # A caller replaces it with the real secret.
    return is_placeholder or is_secret_variable(name, default)
