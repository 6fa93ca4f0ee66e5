"""The choice of a proxy from the environment."""

import pytest

from cronstable.system.network import ProxyFault
from cronstable.system.proxies import fall_back_on_http_proxy, find_proxy


@pytest.mark.parametrize(
    ("environ", "url"),
    [
        ({}, None),
        ({"HTTP_PROXY": "http://a"}, None),
        ({"HTTPS_PROXY": "http://a", "all_proxy": "http://b"}, "http://a"),
        ({"HTTPS_PROXY": "http://a", "https_proxy": "https://b"}, "https://b"),
        ({"https_proxy": "", "ALL_PROXY": "b:3128"}, "http://b:3128"),
        ({"ALL_PROXY": "socks5://a", "NO_PROXY": "*"}, None),
    ],
)
def test_the_most_specific_variable_wins(environ, url):
    assert getattr(find_proxy("https", "example.org", 443, environ), "url", None) == url


@pytest.mark.parametrize(
    ("environ", "url"),
    [
        ({"http_proxy": "http://a", "ALL_PROXY": "socks5://b"}, "http://a"),
        ({"http_proxy": "http://a", "HTTPS_PROXY": "http://b"}, "http://b"),
        ({"HTTP_PROXY": "http://a", "NO_PROXY": "example.org"}, None),
        ({"ALL_PROXY": "http://b"}, "http://b"),
    ],
)
def test_http_proxy_can_stand_in_for_https_proxy(environ, url):
    proxy = find_proxy("https", "example.org", 443, fall_back_on_http_proxy(environ))
    assert getattr(proxy, "url", None) == url


@pytest.mark.parametrize(
    ("entries", "host", "is_direct"),
    [
        ("a.test, Example.org", "chat.example.org", True),
        (".example.org", "example.org", True),
        ("*.example.org", "chat.example.org", True),
        ("example.org", "badexample.org", False),
        ("example.org:443", "example.org", True),
        ("example.org:8443", "example.org", False),
        (",", "example.org", False),
        ("10.0.0.0/8", "10.1.2.3", True),
        ("10.0.0.0/8", "11.1.2.3", False),
        ("::1", "::1", True),
        ("[::1]:443", "::1", True),
    ],
)
@pytest.mark.parametrize("variable", ["no_proxy", "NO_PROXY"])
def test_no_proxy(entries, host, is_direct, variable):
    assert (find_proxy("https", host, 443, {"https_proxy": "proxy", variable: entries}) is None) == is_direct


@pytest.mark.parametrize("url", ["socks5://u:sesame@a", "http://u:1/sesame@a", "http://u:sesame", "http://[sesame"])
def test_an_unusable_proxy_is_named_and_not_quoted(url):
    with pytest.raises(ProxyFault, match="the proxy in ALL_PROXY must be") as caught:
        find_proxy("https", "example.org", 443, {"ALL_PROXY": url})
    assert "sesame" not in str(caught.value)
