"""Mistakes in a ``celery`` section, job keys that cannot work with it, and task IDs."""

import pytest
from cronstable_celery.runner import make_task_id
from cronstable_celery.settings import parse

from cronstable.api import ConcurrencyPolicy, InvalidSettings, JobOptions, Occurrence

URL = "redis://:hunter2@redis.test"
BASE = {"task": "t", "broker": URL, "lostAfter": 3600}


@pytest.mark.parametrize(
    ("keys", "path", "message"),
    [
        ({"broker": None}, (), "needs `app` or `broker`"),
        ({"app": "shop"}, ("broker",), "own settings apply"),
        ({"broker": None, "app": URL}, ("app",), "not an import path"),
        ({"broker": ":hunter2@redis.test"}, ("broker",), "must be a URL"),
        ({"broker": "redis://:hunter2/x@redis.test"}, ("broker",), "percent-encode"),
        ({"broker": "rediss://:hunter2@redis.test?ssl_cert_reqs=none"}, ("broker",), "turns off TLS verification"),
        ({"resultBackend": "rpc://"}, ("resultBackend",), "only one process"),
        ({"tls": {"ca": "ca.pem"}}, ("tls",), "no effect without TLS"),
        ({"task": " "}, ("task",), "one line of text"),
        ({"args": [[float("inf")]]}, ("args", 0, 0), "not a finite number"),
        ({"options": {"retry": True}}, ("options", "retry"), "twice"),
        ({"options": {"expirse": 1}}, ("options", "expirse"), "not a supported option"),
        ({"options": {"countdown": "1m"}}, ("options", "countdown"), "number of seconds"),
        ({"options": {"priority": True}}, ("options", "priority"), "whole number"),
        ({"options": {"expires": -1}}, ("options", "expires"), "negative"),
        ({"options": {"queue": "a"}, "queue": "b"}, ("options", "queue"), "also has `queue`"),
    ],
)
def test_a_mistake_gets_one_problem(keys, path, message):
    with pytest.raises(InvalidSettings) as raised:
        parse(BASE | keys)
    (problem,) = raised.value.problems
    assert problem.path == path
    assert message in problem.message
    assert "hunter2" not in repr(problem)


@pytest.mark.parametrize(
    ("keys", "refused"),
    [
        ({}, True),
        ({"resultBackend": URL, "options": {"ignore_result": True}}, True),
        ({"resultBackend": URL}, False),
        ({"broker": None, "app": "shop"}, False),
    ],
)
def test_keys_that_need_the_end_of_the_task_need_its_result(keys, refused):
    settings = parse(BASE | keys)
    job = JobOptions(execution_timeout=5, concurrency_policy=ConcurrencyPolicy.REPLACE, raw={"onLeaseLost": "kill"})
    paths = [problem.path[0] for problem in settings.check_job(job)]
    assert paths == (["executionTimeout", "concurrencyPolicy", "onLeaseLost"] if refused else [])
    assert list(settings.check_job(JobOptions())) == []
    assert "hunter2" not in repr(settings)


def test_a_numeric_option_may_be_text():
    options = parse(BASE | {"options": {"expires": "1.5", "priority": "3", "shadow": "3"}}).options
    assert options == {"expires": 1.5, "priority": 3, "shadow": "3"}


def test_the_task_id_is_the_same_in_every_version():
    assert make_task_id(Occurrence("job", "0" * 32, 1)) == "ce4b620f-a967-23c3-4ca2-4766fd671bf9"
