"""Files as editors save them and as web pages change them."""

import pytest

from cronstable.config import format_findings
from cronstable.config.envfile import parse_env_file, read_env_file
from cronstable.system.text_files import read_text_file

JOB = "jobs:\n  - name: a\n    schedule: 0 3 * * *\n"
FILES = {
    "a.yaml": f"# Müller\n{JOB}    env_file: env\n    command: |\n      echo größe\nweb:\n"
    "  listen: ['http://127.0.0.1:1']\n  authToken:\n    fromFile: secret\n",
    "crontab": "# Müller\nA=ü\n0 3 * * * echo größe\n",
    "env": "# Müller\nA=größe\nB='b' # Müller\n",
    "secret": "token\n",
}
FORMS = {
    "utf-8 with a mark": lambda text: text.encode("utf-8-sig"),
    "utf-16 with crlf": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "utf-32": lambda text: text.encode("utf-32"),
    "cr": lambda text: text.replace("\n", "\r"),
    "no-break layout": lambda text: text.replace("  ", "\xa0 ").replace("e: ", "e:\xa0").replace(" *", "\xa0*"),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_saved_file_equals_the_clean_one(load_files, tmp_path, form):
    clean = load_files(FILES, path=".").config
    result = load_files({name: FORMS[form](text) for name, text in FILES.items()}, path=".")
    assert result.config is not None, format_findings(result.findings)
    assert (result.config.jobs, result.config.settings) == (clean.jobs, clean.settings)
    assert read_env_file(str(tmp_path / "env")) == {"A": "größe", "B": "b"}
    assert read_text_file(str(tmp_path / "secret")).strip() == "token"


@pytest.mark.parametrize(
    ("name", "place"),
    [("a.yaml", "a.yaml:1:"), ("crontab", "crontab:2:"), ("env", "env, line 1:"), ("secret", "line 1 is")],
)
def test_another_encoding_gets_one_error(load_files, name, place):
    result = load_files(FILES | {name: FILES[name].replace("token", "töken").encode("latin-1")}, path=".")
    assert result.config is None
    assert len(result.findings) == 1
    assert place in format_findings(result.findings)
    assert "save the file as UTF-8" in format_findings(result.findings)


@pytest.mark.parametrize(
    ("name", "text", "says"),
    [
        ("crontab", "@daily /a /data\xa0--dry-run", "U+00A0 (no-break space)"),
        ("crontab", "@daily /a \u2013dry-run", "U+2013 (en dash)"),
        ("crontab", "TITLE=\u201chunter2\u201d", "type a plain quote"),
        ("crontab", "# note\r@daily /a\n", "U+000D (carriage return) does not end the line"),
        ("a.yaml", f"{JOB}    command: \u201cecho done\u201d", "U+201C"),
        ("a.yaml", f"{JOB}    command: [a, \u2014all]", "U+2014"),
        ("a.yaml", f"{JOB}    command: a\n    workingDirectory: \u2018/a\u2019", "U+2018"),
        ("env", "A=\u201ehunter2\u201c", "line 1: the value of A contains U+201E"),
        ("env", "A=hunter2 # note", "includes ` #`"),
        ("secret", "hunter2\u200b", "U+200B (zero width space)"),
    ],
)
def test_a_lookalike_is_named_without_its_value(load_files, name, text, says):
    result = load_files(FILES | {name: text}, path=".")
    assert result.config is not None
    assert says in format_findings(result.findings)
    assert "hunter2" not in format_findings(result.findings)


def test_a_no_break_space_after_the_only_key_of_a_section(load_files):
    (job,) = load_files(f"defaults:\n  timezone:\xa0Asia/Tokyo\n{JOB}    command: a").config.jobs
    assert job.options.timezone == "Asia/Tokyo"


def test_a_markdown_fence_is_named(load_files):
    assert "Markdown" in format_findings(load_files("```yaml\njobs: []\n```\n").findings)


def test_commands_are_not_changed(load_files):
    files = {"a.yaml": f"{JOB}    command: |\n      a\n      \xa0b\n", "crontab": "@daily tr -d '\r\xa0'\n"}
    assert [job.command for job in load_files(files, path=".").config.jobs] == ["a\n\xa0b\n", "tr -d '\r\xa0'"]


@pytest.mark.parametrize(
    ("written", "value", "warnings"),
    [
        ('"a b" # note', "a b", 0),
        ("'a # b'\t# it's 'c'", "a # b", 0),
        ('"a"#note', "a", 0),
        ('"a\\" #b"', 'a\\" #b', 0),
        ("#fff", "#fff", 0),
        ("a # b", "a # b", 1),
        (" # b", "# b", 1),
        ('"a', '"a', 1),
    ],
)
def test_comments_in_an_env_file(written, value, warnings):
    messages = []
    assert parse_env_file(f"A={written}\n", messages.append) == {"A": value}
    assert len(messages) == warnings


@pytest.mark.parametrize(
    "name", ["日次\u3000バックアップ", "پشتیبان\u200cگیری", "👩\u200d🔬", "גיבוי\u200f", "\U0001fae9"]
)
def test_names_in_any_script(load_files, name):
    result = load_files(f"jobs: [{{name: '{name}', command: a, schedule: '@daily'}}]")
    assert (result.config.jobs[0].name, result.findings) == (name, ())


@pytest.mark.parametrize("code", ["001B", "2028", "202E"])
def test_a_refused_character_in_a_name_is_named(load_files, code):
    result = load_files(f'jobs: [{{name: "a\\u{code}b", command: a, schedule: "@daily"}}]')
    assert result.config is None
    assert f"remove U+{code}" in format_findings(result.findings)
