"""Comments that name crontab jobs, and the line keys by which records find their command after an edit."""

import pytest

from cronstable.model.crontab_lines import KEYS_PER_NAME, CrontabLines, identify_lines
from cronstable_daemon.cli.main import run


@pytest.fixture
def read(load_files):
    return lambda text, **environ: load_files({"crontab": text}, path="crontab", environ={"TZ": "UTC", **environ})


@pytest.mark.parametrize(
    ("above", "name", "advised"),
    [
        ("# cronstable: name=backup", "backup", []),
        ('  ## Cronstable name: "db.backup-1" \r', "db.backup-1", []),
        ("# cronstable: name = backup\n\n# Copies the database.", "backup", []),
        ("# name: backup", "crontab:2", []),
        ("# cronstable: runs this file", "crontab:2", []),
        ("# cronstable: name=backup\n# 0 1 * * * true", "crontab:3", []),
        ("# cronstable: name=backup\n#@daily true", "crontab:3", []),
        ("# cronstable: name=backup\nA=1", "crontab:3", [1]),
        ("# cronstable: name=old\n# cronstable: name=new", "new", [1]),
        ("# cronstable: name=two words", "crontab:2", [1]),
        ("# cronstable: name=", "crontab:2", [1]),
    ],
)
def test_a_comment_names_the_next_job_only(read, above, name, advised):
    result = read(f"{above}\n@daily true\n@daily false\n")
    assert [job.name for job in result.config.jobs] == [name, f"crontab:{above.count(chr(10)) + 3}"]
    assert [finding.line for finding in result.findings] == advised


@pytest.mark.parametrize("text", ["@daily true # cronstable: name=a", "@daily true\n# cronstable: name=a"])
def test_a_name_after_its_job_is_told(read, text):
    result = read(text)
    assert [job.name for job in result.config.jobs] == ["crontab:1"]
    assert ["right above the job" in finding.hint for finding in result.findings] == [True]


def test_a_name_is_given_once(read):
    (finding,) = read("# cronstable: name=a\n@daily true\n" * 2).findings
    assert (finding.severity, finding.line, finding.hint) == ("error", 4, "give each job a unique name")


def test_named_jobs_keep_their_job_set_and_times_when_they_move(read):
    text = "# cronstable: name=a\nH H * * * true\n"
    assert read(text).config.job_set_id == read(f"# more\n\n{text}").config.job_set_id


def test_each_start_is_a_switch_of_the_file_or_of_the_daemon(read):
    text, switch = "@reboot true\n@daily true\n", "CRONSTABLE_AT_EACH_START"
    results = [read(f"{text}{switch}=1"), read(text, **{switch: "1"}), read(f"{text}{switch}=0", **{switch: "1"})]
    assert [[job.options.at_each_start for job in each.config.jobs] for each in results] == [
        [True, False],
        [True, False],
        [False, False],
    ]
    assert {each.config.job_set_id for each in results} == {read(text).config.job_set_id}


@pytest.mark.parametrize(
    ("line", "environ", "is_captured"),
    [
        ("", {}, False),
        ("CRONSTABLE_LIKE_CRON=1", {}, False),
        ("CRONSTABLE_CAPTURE_STDOUT=1", {}, True),
        ("", {"CRONSTABLE_CAPTURE_STDOUT": "yes"}, True),
        ("CRONSTABLE_CAPTURE_STDOUT=0", {"CRONSTABLE_CAPTURE_STDOUT": "1"}, False),
    ],
)
def test_capturing_stdout_is_a_switch_that_fails_no_run(read, line, environ, is_captured):
    for job in read(f"@daily a\nX=1\n@daily b\n{line}", **environ).config.jobs:
        assert (job.options.capture_stdout, job.options.capture_stderr) == (is_captured, True)
        assert (job.options.fails_when.produces_stdout, job.options.fails_when.produces_stderr) == (False, False)
        assert "CRONSTABLE_CAPTURE_STDOUT" not in dict(job.options.environment)


@pytest.mark.parametrize("command", ["next", "explain"])
@pytest.mark.parametrize(("switch", "words"), [(0, "once per boot"), (1, "once when the daemon starts")])
def test_commands_say_how_often_a_reboot_job_runs(tmp_path, capsys, command, switch, words):
    (tmp_path / "state.yaml").write_text("state: {backend: memory}")
    (tmp_path / "crontab").write_text(f"@reboot true\nCRONSTABLE_AT_EACH_START={switch}")
    assert run([command, "crontab:1", "-c", str(tmp_path)]) == 0
    assert words in capsys.readouterr().out


def test_the_import_keeps_names_and_the_switch(tmp_path, capsys, load_files):
    (tmp_path / "old").write_text("@reboot true\n# cronstable: name=true\n@daily false\nCRONSTABLE_AT_EACH_START=1\n")
    assert run(["import", "crontab", str(tmp_path / "old")]) == 0
    jobs = load_files(capsys.readouterr().out).config.jobs
    assert [(job.name, job.options.at_each_start) for job in jobs] == [("true-2", True), ("true", False)]


@pytest.mark.parametrize(
    ("before", "after", "moves"),
    [
        ("@daily a|@daily b", "# new|@daily a|@daily b", {1: 2, 2: 3}),
        ("@daily a|@daily b", "@daily b|@daily a", {1: 2, 2: 1}),
        ("@daily a|@daily b", "@daily b", {1: None, 2: 1}),
        ("@daily a|@daily b", "@daily a", {}),
        ("@daily a", "@daily a --all", {1: None}),
        ("@daily a", "@hourly a", {}),
        ("@daily a", "A=1|@hourly a", {1: 2}),
        ("@daily a", "@hourly a|@daily a", {1: 2}),
        ("@daily a|@hourly a", "@hourly a", {1: None, 2: 1}),
        ("@daily a|@hourly a", "A=1|@daily a|@hourly a", {1: 2, 2: 3}),
        ("DB=x|@daily a|DB=y|@daily a", "DB=y|@daily a", {2: None, 4: 2}),
        ("@daily a|@daily a", "# new|@daily a|@daily a", {1: 2, 2: 3}),
        ("@daily a", "# cronstable: name=kept|@daily a", {1: "kept"}),
        ("# cronstable: name=kept|@daily a", "@daily a|# cronstable: name=kept|@daily b", {}),
    ],
)
def test_a_name_follows_its_command(read, before, after, moves):
    lines = CrontabLines()
    for now, text in enumerate((before, after)):
        lines.load({job.name: job for job in read(text.replace("|", "\n")).config.jobs}, now)
    named = {f"crontab:{old}": f"crontab:{new}" if isinstance(new, int) else new for old, new in moves.items()}
    assert lines.moves == named


def test_a_secret_is_no_part_of_a_line_key(read):
    first, second = (identify_lines(read(f"PASSWORD={word}\n@daily true").config.jobs) for word in ("open", "sesame"))
    assert first == second


def test_the_history_of_a_name_is_bounded_and_keeps_its_first_command(read):
    lines, keys = CrontabLines(), []
    for now in range(3 * KEYS_PER_NAME):
        lines.load({job.name: job for job in read(f"@daily true {now}").config.jobs}, now)
        keys.append(lines.keys["crontab:1"])
    assert len(lines.history["crontab:1"]) == KEYS_PER_NAME
    assert [lines.find_key("crontab:1", at) for at in (-5, 22.5, 99)] == [keys[0], keys[22], keys[23]]
