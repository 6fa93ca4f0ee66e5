"""Rendering and escaping of request bodies."""

import html
import json
import re

import pytest
from cronstable_notify_webhook.body import Body, BodyError, find_syntax_error, render_default
from hypothesis import given
from hypothesis import strategies as st

from cronstable.api import Json

ANY_TEXT = st.text(st.characters(codec="utf-8"))


@given(ANY_TEXT)
def test_output_cannot_escape_its_json_string(output: str) -> None:
    body = Body('{"a": "{{ stdout }}", "b": {{ stdout | tojson }}, "c": "<{{ stdout | upper }}>"}', as_json=True)
    found = json.loads(body.render({"stdout": output}))
    assert found == {"a": output, "b": output, "c": f"<{output.upper()}>"}


@given(ANY_TEXT)
def test_the_default_body_is_valid_json_for_any_output(output: str) -> None:
    text = render_default({"subject": "job failed", "message": output}, as_json=True)
    ((key, escaped),) = json.loads(text).items()
    assert key == "text"
    assert not re.search(r"<[!@#]|<[^<>\n]*[:|/]", escaped)
    shown = html.unescape(escaped).removeprefix("job failed").removeprefix("\n\n")
    if shown.startswith("```"):
        _, code, after = shown.split("```")
        shown = code.removeprefix("\n").removesuffix("\n") + after
    assert shown.replace("\u200b", "") == output.rstrip().replace("\u200b", "")


@pytest.mark.parametrize(
    ("template", "document"),
    [
        ('{"code": {{ exit_code }}}', {"code": 3}),
        ('{"ok": {{ success }}}', {"ok": False}),
        ('{"env": {{ environment }}}', {"env": {"A": 'x"y'}}),
        ('{"a": "\\"{{ blocked }}", "b": {{ blocked }}}', {"a": '"["x", "y"]', "b": ["x", "y"]}),
        ('["\\\\", "{{ stdout }}{{ environment }}"]', ["\\", '"\\\n{"A": "x\\"y"}']),
        ('{"a": {{ leader }}, "b": "c: {{ leader }}"}', {"a": None, "b": "c: "}),
        ('{"gone": "{{ no_such_thing.at.all }}"}', {"gone": ""}),
        ('{"nothing": "{{ leader }}", "null": {{ leader | tojson }}}', {"nothing": "", "null": None}),
        ('["{% for c in stdout %}{{ c }}{% endfor %}"]', ['"\\\n']),
    ],
)
def test_values_keep_their_json_type(template: str, document: object) -> None:
    variables: dict[str, Json] = {
        "exit_code": 3,
        "success": False,
        "environment": {"A": 'x"y'},
        "leader": None,
        "blocked": ["x", "y"],
        "stdout": '"\\\n',
    }
    assert json.loads(Body(template, as_json=True).render(variables)) == document


def test_a_non_json_body_is_not_escaped() -> None:
    body = Body("{{ stdout }}|{{ gone }}|{{ leader }}\n", as_json=False)
    assert body.render({"stdout": 'a"b', "leader": None}) == 'a"b||\n'


@pytest.mark.parametrize(
    ("template", "why"),
    [
        ('{"broken": {{ name }}}', "not valid JSON"),
        ('{"raw": "{{ name | safe }}', "not valid JSON"),
        ("{{ 1 / 0 }}", "ZeroDivisionError"),
        ("{{ ''.__class__.__mro__[1].__subclasses__()[0] }}", "SecurityError"),
        ("{{ range(10 ** 9) | list }}", "OverflowError"),
    ],
)
def test_a_failing_template_reports_the_cause(template: str, why: str) -> None:
    body = Body(template, as_json=True)
    with pytest.raises(BodyError, match=why):
        body.render({"name": "job"})


def test_syntax_errors_are_found_without_rendering() -> None:
    assert find_syntax_error('{"a": "{{ name }}"}') is None
    assert "not valid" in (find_syntax_error("{{ name") or "")
    assert "in line 2" in (find_syntax_error("{\n{% if %}\n}") or "")
    assert "no_such_filter" in (find_syntax_error("{{ name | no_such_filter }}") or "")


@pytest.mark.parametrize(
    ("output", "text"),
    [
        ("<!channel>", "&lt;!channel&gt;"),
        ("<https://a.example|b> &lt;", "```\n&lt;https://a.example|b&gt; &amp;lt;\n```"),
        ("@all, _@bo_", "```\n@\u200ball, _@\u200bbo_\n```"),
        ("to repair: cronstable rerun 'a-*' 'b-*'", "```\nto repair: cronstable rerun 'a-*' 'b-*'\n```"),
        ("in <module>, a && b > ~/c <!here>", "```\nin <module>, a && b > ~/c &lt;!here&gt;\n```"),
        ("```\n[x](y)", "```\n`\u200b`\u200b`\n[x](y)\n```"),
        ("to repair: cronstable rerun a", "to repair: cronstable rerun a"),
        ("'ops@example.org'", "'ops@example.org'"),
    ],
)
def test_chat_markup_stays_text_in_the_default_body(output, text):
    variables = {"subject": "s", "message": output}
    assert json.loads(render_default(variables, as_json=True)) == {"text": f"s\n\n{text}"}
    assert render_default(variables, as_json=False) == f"s\n\n{output}"


@pytest.mark.parametrize(("subject", "shown"), [("'a_b' failed", "'a_b' failed"), ("'_a_' failed", "`'_a_' failed`")])
def test_the_subject_and_the_link_stay_outside_the_code_block(subject, shown):
    variables = {"subject": subject, "message": "error: *\ndetails: https://a.example/\n", "url": "https://a.example/"}
    text = f"{shown}\n\ndetails: https://a.example/\n```\nerror: *\n```"
    assert json.loads(render_default(variables, as_json=True)) == {"text": text}
