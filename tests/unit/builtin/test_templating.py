"""Report templates are sandboxed, tolerate undefined variables and fall back to plain text."""

import pytest

from cronstable.model.job import Json
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.templating import Templates, check_syntax

VARIABLES: dict[str, Json] = {"name": "backup", "schedule": "@daily", "stdout": "<b>&", "leader": None}


def render(text: str, host: FakeHost, *, html: bool = False) -> str:
    return Templates({"body": text}, html=html).render("body", VARIABLES, host, "plain")


def test_undefined_variables_render_empty(fake_host: FakeHost) -> None:
    assert render("{{ name }}/{{ nope }}/{{ nope.deeper.still }}/{{ leader }}\n", fake_host) == "backup///\n"
    assert fake_host.log_lines == []


def test_only_html_is_escaped(fake_host: FakeHost) -> None:
    assert render("{{ stdout }}", fake_host) == "<b>&"
    assert render("<i>{{ stdout }}</i>", fake_host, html=True) == "<i>&lt;b&gt;&amp;</i>"


@pytest.mark.parametrize("template", ["{{ 1 // 0 }}", "{{ name + 1 }}", "{% include 'x' %}", "{{ range(10**9)|list }}"])
def test_a_failing_template_is_logged_and_falls_back_to_plain_text(template: str, fake_host: FakeHost) -> None:
    assert render(template, fake_host) == "plain"
    assert fake_host.logged("job backup: the template `body` failed, plain text is sent instead")


@pytest.mark.parametrize("template", ["{{ ''.__class__.__mro__ }}", "{{ name.__init__.__globals__ }}"])
def test_the_sandbox_hides_python_internals(template: str, fake_host: FakeHost) -> None:
    assert render(template, fake_host) in ("", "plain")


def test_values_are_not_rendered_as_templates(fake_host: FakeHost) -> None:
    templates = Templates({"body": "{{ stdout }}"})
    assert templates.render("body", {"stdout": "{{ 7 * 7 }}"}, fake_host, "") == "{{ 7 * 7 }}"


def test_mistakes_are_findings_with_the_key() -> None:
    section: dict[str, Json] = {"subject": "{{ name", "body": "a\n{% for %}\n", "from": "{{"}
    found = {problem.path: problem.message for problem in check_syntax(section, ("subject", "body"))}
    assert set(found) == {("subject",), ("body",)}
    assert "in line 2" in found[("body",)]
