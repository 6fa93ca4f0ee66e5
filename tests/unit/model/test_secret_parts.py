"""Stored output hides the parts of a secret URL that a program prints alone."""

import json

import pytest

from cronstable.model.redaction import Mask


def test_the_credentials_of_a_url_are_masked_alone_and_its_words_are_kept():
    secrets = ["postgres://admin:open%20sesame@db/orders?sslmode=require", "https://example.org/hooks/T0KEN123"]
    text = "admin, orders, require, hooks: open sesame, T0KEN123"
    assert Mask(secrets).apply(text) == "admin, orders, require, hooks: [redacted], [redacted]"


@pytest.mark.parametrize("secret", ['pa"ss', "back\\slash\\", "gehéim🔑", "a/b<c>d", "tab\there"])
@pytest.mark.parametrize(
    "encode",
    [
        json.dumps,
        lambda value: json.dumps(value, ensure_ascii=False),
        lambda value: json.dumps(value).replace("/", "\\/").replace("<", "\\u003C"),
        lambda value: json.dumps(json.dumps(value)),
    ],
    ids=["ascii", "unicode", "html-safe", "twice"],
)
def test_a_secret_is_masked_where_json_has_escaped_it(secret, encode):
    def write(value):
        return encode({"before": '"ä\n🔑', "first": value, "second": f"\\{value}\n"})

    assert Mask([secret]).apply(write(secret)) == write("[redacted]")
