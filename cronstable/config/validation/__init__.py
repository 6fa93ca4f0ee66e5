"""Type conversion, schema validation and the wording of schema errors."""
