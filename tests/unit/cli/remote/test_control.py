"""What ``pause`` and ``drain`` make of a node's answers."""

import pytest

from cronstable_daemon.cli.remote import control
from cronstable_daemon.cli.remote.client import NodeError


class ScriptedNode:
    label = "the node"

    def __init__(self, *answers):
        self.answers = list(answers)

    def get(self, kind, path, body=None):
        return self.answers.pop(0)

    post = get

    def get_rows(self, kind, path):
        return self.answers.pop(0) if self.answers else []


def call(command, node, **options):
    """Call a command without the options that select the node."""
    function = command.callback
    while hasattr(function, "__wrapped__"):
        function = function.__wrapped__
    return function(node=node, as_json=False, **options)


@pytest.mark.parametrize(("strict", "code"), [(False, 0), (True, 1)])
def test_an_unconfirmed_pause_says_so(capsys, strict, code):
    node = ScriptedNode({"paused": None, "confirmed": False, "message": "not confirmed"})
    options = {"jobs": ("a",), "is_all": False, "length": None, "until": None, "note": None}
    assert call(control.pause_command, node, strict=strict, **options) == code
    assert capsys.readouterr().out == "paused a; not confirmed\n"


def test_a_pause_names_the_children_that_it_stops(capsys):
    node = ScriptedNode({"paused": None, "blocks": ["b", "d"]})
    call(control.pause_command, node, jobs=("a",), is_all=False, length=None, until=None, note=None, strict=False)
    assert capsys.readouterr().err.endswith("come after it: b, d\n")


def test_drain_waits_for_the_drained_node_and_not_for_another(capsys, monkeypatch):
    monkeypatch.setattr("cronstable_daemon.cli.remote.polling.MIN_POLL", 0)
    busy = {"node": "a", "drained": True, "running": 1, "idle": False}
    idle = busy | {"running": 0, "idle": True}
    node = ScriptedNode(busy | {"message": "b leads"}, idle | {"node": "b"}, busy, idle)
    call(control.drain_command, node, wait=True, force=False)
    assert (node.answers, capsys.readouterr().out) == ([], "drained a, which is idle; b leads\n")
    with pytest.raises(NodeError, match="undrained or restarted"):
        call(control.drain_command, ScriptedNode(busy, idle | {"drained": False}), wait=True, force=False)
