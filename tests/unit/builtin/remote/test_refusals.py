"""A refusal names the job and the option, and the node only if it is the cause."""

import pytest

from cronstable_builtin.answers.refusals import Code
from cronstable_builtin.remote.refusals import is_about_node, read_job, read_refusal, word_refusal


@pytest.mark.parametrize(
    ("refusal", "expected"),
    [
        ("the job is disabled", r"a\1/b is disabled"),
        ("node-b runs the job, and so on", r"node-b runs a\1/b, and so on"),
        ("durationSeconds must be a number from 1 to 2592000", "--for is from 1s to 30d; for longer, set"),
        ("until must be in the future, by at most 2592000 seconds", "--until must be within the next 30d; for"),
        ("scheduledAt must be a time from 1970 to 2099 with its offset", "--scheduled-at must be a time from 1970"),
        ("note must be text of at most 500 characters", "--note must be text of at most 500"),
        ("full; try later, or force the start to run it", "full; try later, or use --force to run it"),
        ("check, or force the rerun (--force); then", "check, or use --force; then"),
        ("x for 2027-01-15T08:00:00Z failed\x1b[2J", "x for 2027-01-15 08:00 UTC failed"),
    ],
)
def test_an_older_nodes_refusal_has_the_words_of_the_command_line(refusal, expected):
    assert word_refusal(refusal, {}, read_job("/jobs/a%5C1%2Fb/start?force=true")).startswith(expected)


@pytest.mark.parametrize(
    ("status", "refusal", "expected"),
    [
        (404, "there is no job 'a'", False),
        (403, "token 'wall' lacks the scope 'control' that this needs", False),
        (409, "the job is disabled", False),
        (401, "a valid token is needed", True),
        (403, "this needs a token, and web.authToken and web.authTokens are not set", True),
        (404, "there is no /actions", True),
        (409, "this node is the last candidate", True),
        (503, "the election is not running", True),
    ],
)
def test_only_an_older_node_that_is_the_cause_is_named(status, refusal, expected):
    assert is_about_node(status, refusal, {}) is expected


@pytest.mark.parametrize(
    ("text", "code", "values"),
    [
        ("there is no job 'a'", Code.UNKNOWN_JOB, {"job": "a"}),
        ('there is no job "it\'s"', Code.UNKNOWN_JOB, {"job": "it's"}),
        ("no job with the tag 'x' or 'y' matches 'a*'", Code.UNKNOWN_JOB, {"job": "a*"}),
        (
            "no job matches 'a': errors in the files have left out some jobs (a, b); see",
            Code.UNKNOWN_JOB,
            {"job": "a", "left_out": ["a", "b"]},
        ),
        ("there is no /actions", Code.NO_ROUTE, {"path": "/actions"}),
        ("unknown key 'keepOthers'; known: note", Code.UNKNOWN_KEY, {"key": "keepOthers"}),
        ("not started: pool db is full; force the start", Code.OTHER, {"cause": "not started: pool db is full"}),
    ],
)
def test_an_older_nodes_refusal_gets_a_code(text, code, values):
    refusal = read_refusal(text, {})
    assert (refusal.code, refusal.values) == (code, values)


@pytest.mark.parametrize(
    ("code", "values", "expected"),
    [
        (Code.DISABLED, {}, "backup is disabled; to run it, remove `enabled: false` from its file"),
        (Code.SLOT_HELD, {"node": "b"}, "b runs backup, and its concurrencyScope is cluster"),
        (Code.BAD_FIELD, {"field": "note", "expected": "text"}, "--note must be text"),
        (Code.NOT_ADMITTED, {"cause": "{full}\x1b[2J"}, "{full}; use --force to run it anyway"),
        (Code.BAD_FIELD, {"field": "dryRun", "expected": "true"}, "the job has new words"),
        (Code.SLOT_HELD, {}, "the job has new words"),
        (Code.SLOT_HELD, "no object", "the job has new words"),
        (Code.OTHER, {}, "the job has new words"),
        ("a-later-code", {"job": "a"}, "the job has new words"),
    ],
)
def test_a_refusal_with_a_code_is_worded_from_its_values_or_left_as_it_is(code, values, expected):
    assert word_refusal("the job has new words", {"code": code, "values": values}, "backup") == expected


@pytest.mark.parametrize(
    ("status", "code", "expected"),
    [(409, Code.WRONG_NODE, True), (403, Code.NO_TOKENS, True), (409, Code.OTHER, False), (503, Code.OTHER, True)],
)
@pytest.mark.parametrize("text", ["this node refuses", "no"])
def test_the_code_says_whether_the_node_is_named(status, code, text, expected):
    assert is_about_node(status, text, {"code": code}) is expected
