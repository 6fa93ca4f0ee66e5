"""The job key ``tags``, and the warning about a token's pattern that matches no job."""

import json

import pytest

from cronstable.api import Outcome, Report, RunKey, RunRecord, template_variables
from cronstable_daemon.builtin.shell import build_environment
from cronstable_daemon.builtin.templating import Templates

FILE = "defaults: {tags: [team]}\njobs:\n- name: web-sync\n  command: 'true'\n  schedule: '@daily'\n  "


@pytest.mark.parametrize(
    ("line", "tags"),
    [
        ("", ("team",)),
        ("tags: [a b, team, 2024, no]", ("team", "a b", "2024", "no")),
        ("tags: []", ()),
        ("tags:\n  # - old", ("team",)),
    ],
)
def test_tags_add_to_those_of_the_defaults(load_files, line, tags):
    assert load_files(FILE + line).config.jobs[0].options.tags == tags


@pytest.mark.parametrize("tag", ["", " a", "a ", "a,b", "a\n", "\x1b[2J", "a" * 101, {"team": "web"}])
def test_a_wrong_tag_is_an_error_at_its_line(load_files, errors, tag):
    assert errors(load_files(f"{FILE}tags: {json.dumps([tag])}")) == [("cronstable.yaml", 6, "jobs[0].tags[0]")]


def test_a_report_gets_the_tags_and_the_description_as_text(load_files):
    text = "<b>{{ 7*7 }} $(id)"
    (job,) = load_files(f"{FILE}tags: ['{text}']\n  description: '{text}'").config.jobs
    record = RunRecord(RunKey("r", job.name, 0), Outcome.FAILURE, 1, 0, 0, 0)
    variables = template_variables(Report("onFailure", job, record, "host"))
    page = Templates({"body": "{{ tags | join('|') }}|{{ description }}"}, html=True).render(
        "body", variables, None, ""
    )
    assert page == "team" + "|&lt;b&gt;{{ 7*7 }} $(id)" * 2
    environment = build_environment(variables)
    assert (environment["CRONSTABLE_JOB_TAGS"], environment["CRONSTABLE_JOB_DESCRIPTION"]) == (f"team,{text}", text)


def test_a_tokens_pattern_is_matched_with_the_jobs_of_all_files(load_files, advisories):
    web = "web:\n  listen: ['http://127.0.0.1:1']\n  authTokens:\n  - label: web\n    value: s\n    scopes: [view]\n"
    patterns = "    jobs:\n    - web-*\n    - web-sync\n    - wbe-*\n    - team\n"
    result = load_files({"d/a.yaml": web + patterns, "d/b.yaml": FILE}, path="d")
    found = [(each.file[-6:], each.line, "not by tag" in each.hint) for each in advisories(result)]
    assert (result.config is not None, found) == (True, [("a.yaml", 10, False), ("a.yaml", 11, True)])
