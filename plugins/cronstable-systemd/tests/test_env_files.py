"""An ``EnvironmentFile`` has systemd's values, and each line that ``env_file`` reads otherwise is named."""

import pytest
from cronstable_systemd.env_files import parse_env_file


@pytest.mark.parametrize(
    ("text", "variables", "words"),
    [
        ("# note\r\n A = two  words \r\nB='a\\$b'\r\n", {"A": "two  words", "B": "a\\$b"}, None),
        ('A="a\\b"\nB=it\'s "x"\nC=1 # note\nD=', {"A": "a\\b", "B": 'it\'s "x"', "C": "1 # note", "D": ""}, None),
        ('A="se\\$ame \\"x\\" \\\\"', {"A": 'se$ame "x" \\'}, "keeps backslashes"),
        ("A=C:\\sesame\\ ", {"A": "C:sesame "}, "keeps backslashes"),
        ("A=\"se\" 'same' x", {"A": "sesamex"}, "keeps quotes"),
        ('A="sesame" # note', {"A": "sesame# note"}, "adds the comment"),
        ("A=se\\\nsame\nB=2", {"A": "sesame", "B": "2"}, "spans lines"),
        ("A='sesame\nB=2'", {"A": "sesame\nB=2"}, "spans lines"),
        ("export A=sesame", {}, "ignores this variable"),
        ("a.b=sesame", {}, "ignores this variable"),
        ("; A=sesame", {}, "semicolon"),
        ("sesame", {}, "refuses it"),
        ("# note \\\nA=sesame", {}, "continue this comment"),
    ],
)
def test_values_and_differences(text, variables, words):
    found = parse_env_file(f"\n\n{text}")
    assert found.variables == variables
    assert [(line, words in each, "same" in each) for line, each in found.differences] == [(3, True, False)] * bool(
        words
    )
