"""Typed decoding of stored records that may be damaged."""

from collections.abc import Collection, Mapping

from msgspec import Struct, ValidationError, convert, structs


def decode_as[T](kind: type[T], data: object, lenient: Collection[str] = ()) -> T | None:
    """Convert parsed JSON to ``kind``, ignoring unknown keys. Return None if it does not fit.

    A bad value under a key in ``lenient`` is replaced by the field's default, so that the rest of the record survives.
    """
    try:
        return convert(data, kind)
    except ValidationError, ValueError, OverflowError:
        if not (lenient and isinstance(data, Mapping) and issubclass(kind, Struct)):
            return None
        types = {field.encode_name: field.type for field in structs.fields(kind)}
    damaged = {key for key in lenient if decode_as(types[key], data.get(key)) is None}
    return decode_as(kind, {key: value for key, value in data.items() if key not in damaged})
