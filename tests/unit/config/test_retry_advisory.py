"""Validation warns of retries that the next occurrence cuts short."""

import pytest

from cronstable.config import format_findings

PERMANENT = "    onPermanentFailure: {report: {shell: {command: tell}}}\n"


def job(schedule, retries, initial=10, multiplier=2, longest=360):
    retry = (
        f"maximumRetries: {retries}, initialDelay: {initial}, backoffMultiplier: {multiplier}, maximumDelay: {longest}"
    )
    return f"jobs:\n  - name: a\n    command: x\n    schedule: '{schedule}'\n    onFailure:\n      retry: {{{retry}}}\n"


@pytest.fixture
def validate(load_files):
    def run(text):
        result = load_files({"cronstable.yaml": text})
        assert result.config is not None
        return format_findings(result.findings)

    return run


def test_the_advisory_names_the_place_the_numbers_and_the_remedy(validate):
    text = validate(job("*/10 * * * *", 6))
    assert "cronstable.yaml:6:7  jobs[0].onFailure.retry  advisory: job `a`" in text
    assert "add up to 630 s, but the job is due every 600 s" in text
    assert "lower `maximumRetries` to 5" in text


@pytest.mark.parametrize(
    "text",
    [
        job("* * * * *", 1, initial=60),
        job("H/5 9-17 * * 1-5", 6),
        job("0,5 * * * *", 6),
        job("@daily", 10**12),
        job("@yearly", 10**12, multiplier=1.0001),
        job("* * * * * * *", 3, multiplier=0.5),
        job("@hourly", -1) + PERMANENT,
    ],
)
def test_retries_that_outlast_the_interval_get_an_advisory(validate, text):
    assert "onFailure.retry  advisory" in validate(text)


@pytest.mark.parametrize(
    "text",
    [
        job("*/10 * * * *", 5) + PERMANENT,
        job("0-59/7 * * * *", 5),
        job("* * * * *", 0, initial=600),
        job("* * * * *", 10**12, multiplier=0.5),
        job("* * * * *", 10**12, initial=0),
        job("* * * * *", -1),
        job("* * * * *", 6) + "    enabled: false\n",
        job("@reboot", -1) + PERMANENT,
        job("0 0 1 1 * 2030", 10**6),
    ],
)
def test_other_retries_get_none(validate, text):
    assert validate(text) == ""
