"""The errors that quote the apiserver, or a proxy in front of it, show no secret."""

import json

import pytest
from cronstable_k8s.answers import extract_message
from cronstable_k8s.jobs.client import check
from cronstable_k8s.jobs.spec import quote_safely

from cronstable.api import HttpResponse, RunnerUnavailable

PERMISSION = 'User "cron" cannot patch resource "jobs" in API group "batch" in the namespace "work"'


def make_status(message):
    return HttpResponse(403, {}, json.dumps({"kind": "Status", "message": message}).encode())


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (f'jobs.batch "a" is forbidden: {PERMISSION}', f": {PERMISSION}"),
        (f"denied: {PERMISSION}, with the variable A=hunter2", f": {PERMISSION}"),
        ('admission webhook "policy" denied the request: User "cron" has set A=hunter2', ""),
    ],
)
def test_a_failed_request_quotes_only_a_missing_permission(message, shown):
    with pytest.raises(RunnerUnavailable) as raised:
        check(make_status(message))
    assert str(raised.value) == f"the apiserver answered 403{shown}"


def test_a_token_that_a_proxy_echoes_is_masked():
    page = HttpResponse(502, {}, b"no upstream for\nAuthorization: Bearer eyJhbGci.hunter2-_.c2ln\nHost: api")
    assert extract_message(page) == "no upstream for\nAuthorization: Bearer [redacted]\nHost: api"


@pytest.mark.parametrize("padding", [95, 295, 495])
def test_no_cut_leaves_a_part_of_a_variable(padding):
    job = {"spec": {"template": {"spec": {"containers": [{"env": [{"name": "A", "value": "hunter2-hunter2"}]}]}}}}
    page = HttpResponse(400, {}, b"." * padding + b"hunter2-hunter2")
    assert "hunt" not in quote_safely(extract_message(page), job)
