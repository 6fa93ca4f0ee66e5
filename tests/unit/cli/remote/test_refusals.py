"""A refusal names the job and the option, and the node only if it is the cause."""

import pytest

from cronstable_daemon.cli.remote.refusals import is_about_node, read_job, read_refusal, word_refusal
from cronstable_daemon.http_api.refusal_codes import Code, Refusal


def test_the_job_is_named_as_the_path_has_it():
    job = read_job("/jobs/a%5C1%2Fb/start?force=true")
    assert word_refusal("no", {"code": Code.DISABLED}, job).startswith(r"a\1/b is disabled")


def test_a_proxys_refusal_without_a_code_is_shown_safely_and_decides_nothing():
    text = "there is no job 'a' for 2027-01-15T08:00:00Z\x1b[2J"
    assert read_refusal(text, {}) == Refusal(text, Code.OTHER, {})
    assert word_refusal(text, {}, "a") == "there is no job 'a' for 2027-01-15 08:00 UTC"
    assert (is_about_node(404, {}), is_about_node(502, {})) == (False, True)


@pytest.mark.parametrize(
    ("code", "values", "expected"),
    [
        (Code.DISABLED, {}, "backup is disabled; to run it, remove `enabled: false` from its file"),
        (Code.SLOT_HELD, {"node": "b"}, "b runs backup, and its concurrencyScope is cluster"),
        (Code.BAD_PAUSE_LENGTH, {}, "--for is from 1s to 30d; for longer, set `enabled: false`"),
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
def test_the_code_says_whether_the_node_is_named(status, code, expected):
    assert is_about_node(status, {"code": code}) is expected
