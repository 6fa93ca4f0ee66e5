"""A command takes the users' socket only if the service's configuration gives its user nothing better."""

import json
from unittest.mock import patch

import pytest

from cronstable_daemon.cli.remote import node_options

PORT = "http://127.0.0.1:1"
CLOSED = {"listen": [PORT], "authTokens": [{"fromFile": "absent", "scopes": ["control"]}]}
CASES = {
    "a socket that she cannot use": ({"listen": ["unix:///absent/api"]}, {}, True),
    "a socket that she can use": ({"listen": ["unix://FOLDER/token"]}, {}, False),
    "no address that she can read": (None, {}, True),
    "a port without a token": ({"listen": [PORT]}, {}, False),
    "a token that she cannot read": (CLOSED, {}, True),
    "a token that she can read": ({"listen": [PORT], "authToken": {"fromFile": "token"}}, {}, False),
    "a token of her own": (CLOSED, {"token": "hers"}, False),
    "root": (CLOSED, {"uid": 0}, False),
    "everyone may control": (CLOSED | {"anonymousScopes": ["control"]}, {}, False),
    "everyone may view, and she has jobs": (CLOSED | {"anonymousScopes": ["view"]}, {"has_jobs": True}, True),
    "everyone may view, and she has none": (CLOSED | {"anonymousScopes": ["view"]}, {}, False),
}


@pytest.mark.parametrize(("web", "caller", "is_taken"), CASES.values(), ids=CASES)
def test_the_choice_of_the_socket(tmp_path, monkeypatch, web, caller, is_taken):
    socket = tmp_path / "users.sock"
    socket.touch()
    (tmp_path / "token").write_text("secret")
    document = {"jobs": []} if web is None else {"web": web}
    (tmp_path / "site.yaml").write_text(json.dumps(document).replace("FOLDER", str(tmp_path)))
    monkeypatch.setenv(node_options.URL_VARIABLE, "")
    monkeypatch.setenv(node_options.TOKEN_VARIABLE, caller.get("token", ""))
    with (
        patch.multiple(node_options, USER_SOCKET=str(socket), DEFAULT_CONFIG=str(tmp_path)),
        patch.object(node_options, "_has_own_jobs", return_value=caller.get("has_jobs", False)),
        patch("os.geteuid", return_value=caller.get("uid", 1000)),
    ):
        node = node_options.select_node(url=None, socket=None, config=None, token_file=None)
    assert (node.label == str(socket)) == is_taken
