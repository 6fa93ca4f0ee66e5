"""A crontab's MAILTO becomes the alert of its jobs."""

import pytest

from cronstable.config import format_findings
from cronstable.model.job import get_alert_policy
from tests.daemons import get_plugins

PAGE = {"shell": {"command": "page"}}


@pytest.fixture
def plugins():
    return get_plugins()


@pytest.fixture
def load_crontab(load_files):
    def load(text, shared="{}"):
        result = load_files({"c.cron": text, "s.yaml": f"sharedDefaults: {shared}"}, path=".", environ={"TZ": "UTC"})
        assert result.config is not None, format_findings(result.findings)
        return result

    return load


def list_reporters(result):
    policies = (get_alert_policy(job.options) for job in result.config.jobs)
    return [policy and policy.reporters for policy in policies]


def test_each_line_gets_the_address_above_it_and_keeps_its_id(load_crontab):
    text = '@daily true\nMAILTO=ann\n@daily true\nMAILTO=a@x.test,b@x.test\n@daily true\nMAILTO=""\n@daily true\n'
    result = load_crontab(text)
    assert list_reporters(result) == [None, {"mailto": {"to": "ann"}}, {"mailto": {"to": "a@x.test,b@x.test"}}, None]
    assert result.findings == ()
    assert result.config.job_set_id == load_crontab(text.replace("MAILTO", "#")).config.job_set_id


@pytest.mark.parametrize(
    ("head", "shared", "reporters", "advisory"),
    [
        ("MAILTO=ann\nMAILFROM=cron@x.test", "{}", {"mailto": {"to": "ann", "from": "cron@x.test"}}, None),
        ("MAILTO=ann", "{alert: {report: {shell: {command: page}}}}", PAGE, "has an `alert`"),
        ("MAILTO=ann", "{alert: {enabled: false}}", None, "has an `alert`"),
        ("MAILTO=/dev/null", "{}", None, "not a mail address"),
        ("MAILTO=,", "{}", None, "not a mail address"),
    ],
)
def test_an_address_that_is_not_used_is_named(load_crontab, head, shared, reporters, advisory):
    result = load_crontab(f"{head}\n@daily true\n", shared)
    assert list_reporters(result) == [reporters]
    assert [advisory in each.message for each in result.findings] == ([True] if advisory else [])
