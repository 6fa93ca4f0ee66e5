"""The token that a command takes from the configuration."""

import json

import click
import pytest

from cronstable_daemon.cli.remote.client import NodeError
from cronstable_daemon.cli.remote.node_options import find_local_token, select_node


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("ann", "bob", "local"):
        (tmp_path / name).write_text(f"token-of-{name}\n")
    (tmp_path / "empty").write_text("\n")


def token(label, **keys):
    return {"label": label, "scopes": ["control"], "fromFile": label, **keys}


UNFIT = [
    token("ann", jobs=["web-*"]),
    token("ann", userHeader="X-Forwarded-User"),
    token("ann", scopes=["view", "start"]),
    token("ann", value="inline"),
    token("local", jobs=["web-*"]),
    token("local", fromFile="absent"),
    token("empty"),
]


@pytest.mark.parametrize("unfit", UNFIT)
def test_the_first_token_that_may_do_everything_is_taken(unfit):
    assert find_local_token({"authTokens": [unfit, token("bob"), token("ann")]}) == ("token-of-bob", "bob")


def test_the_label_local_comes_first():
    web = {"authToken": {"fromFile": "ann"}, "authTokens": [token("bob"), token("local")]}
    assert find_local_token(web)[1] == "local"


@pytest.mark.parametrize(
    ("unfit", "text"),
    [(UNFIT[0], "add one with the label `local`"), (UNFIT[-2], "absent cannot be read"), (UNFIT[-1], "holds no token")],
)
def test_the_lack_of_a_token_is_explained(unfit, text):
    with pytest.raises(NodeError, match=text):
        find_local_token({"authTokens": [unfit]})


@pytest.fixture
def select(tmp_path, monkeypatch):
    for name in ("CRONSTABLE_TOKEN", "CRONSTABLE_TOKEN_FILE", "UNSET"):
        monkeypatch.delenv(name, raising=False)

    def select(**web):
        (tmp_path / "c.yaml").write_text(json.dumps({"web": {"listen": ["http://127.0.0.1:1"], **web}}))
        return select_node(url=None, socket=None, config="c.yaml", token_file=None)

    return select


@pytest.mark.parametrize("source", [{"fromFile": "absent"}, {"fromFile": "empty"}, {"fromEnvVar": "UNSET"}])
def test_a_command_needs_no_secret_but_its_own_token(select, source):
    assert select(authTokens=[{"label": "ann", "scopes": ["control"], **source}, token("bob")]).token == "token-of-bob"
    client = select(authToken=source)
    assert (client.token, "absent" in client.token_hint) == (None, "absent" in source.values())


def test_an_unset_variable_in_the_address_is_named(select):
    with pytest.raises(click.ClickException, match="the variable UNSET is not set"):
        select(listen=["http://127.0.0.1:${UNSET}"])
