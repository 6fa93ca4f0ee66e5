"""Stored output hides the parts of a secret URL that a program prints alone."""

from cronstable.model.redaction import Mask


def test_the_credentials_of_a_url_are_masked_alone_and_its_words_are_kept():
    secrets = ["postgres://admin:open%20sesame@db/orders?sslmode=require", "https://example.org/hooks/T0KEN123"]
    text = "admin, orders, require, hooks: open sesame, T0KEN123"
    assert Mask(secrets).apply(text) == "admin, orders, require, hooks: [redacted], [redacted]"
