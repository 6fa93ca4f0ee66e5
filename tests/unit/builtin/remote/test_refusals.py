"""A refusal names the job and the option, and the node only if it is the cause."""

import pytest

from cronstable_builtin.remote.refusals import is_about_node, read_job, reword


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
def test_a_refusal_has_the_words_of_the_command_line(refusal, expected):
    assert reword(refusal, read_job("/jobs/a%5C1%2Fb/start?force=true")).startswith(expected)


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
def test_only_a_node_that_is_the_cause_is_named(status, refusal, expected):
    assert is_about_node(status, refusal) is expected
