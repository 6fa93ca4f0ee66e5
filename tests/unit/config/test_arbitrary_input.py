"""The parsers answer seeded arbitrary input with a value or a clear error."""

import io
import os
from datetime import UTC
from random import Random

import pytest
import yaml

from cronstable.config import format_findings
from cronstable.config.crontabs.reader import CrontabReader
from cronstable.config.document import parse
from cronstable.config.envfile import EnvFileError, parse_env_file
from cronstable.cron.describe import describe
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.system.text_files import read_stream
from tests.unit.cli.crontab_yaml import format_lines

ROUNDS = int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "1"))
SCHEDULES = ["*/5 1-3 L * ?", "0~59/7 H 15W jan-mar 1~7", "0 H(0-9) ~ 29 2 fri#3,L5 2028/4", "0 3 * * *", "@daily"]
VARIABLES = ["A='b c' # d", 'B="$A"', "CRON_TZ=UTC", "TZ=UTC", "HOME=/", "PATH=/bin", "RANDOM_DELAY=30", "MAILTO=a"]
ENTRIES = ["0 3 * * * ./a $(b '%c')", "-1~9 * * * 7 root a", "@daily cat%b%c", "*/9 * * * * -n a", "# a"]
PIECES = [
    *(piece.encode() for piece in "0179*/-,~#?@%\\'\"`$(){}[]&=:LWH \t\r\n\0\x1c\x85\xa0\xb2\u0663\u201c\u2028\ufeff"),
    *(b"", b"\xfc", b"sun", b"9" * 5000),
]


def damage(samples, count, lines=1):
    """Yield files made of sample lines in which a few bytes are replaced."""
    rng = Random(1)
    for _ in range(count * ROUNDS):
        data = bytearray("\n".join(rng.choices(samples, k=lines)).encode())
        for _ in range(rng.choice([1, 1, 2, 3, 20])):
            at = rng.randint(0, len(data))
            data[at : at + rng.randrange(3)] = rng.choice(PIECES) if rng.random() < 0.9 else rng.randbytes(2)
        yield b"\n\n" + data


def decode(data):
    return read_stream(io.BytesIO(data), len(data))


def test_schedules():
    valid, errors = 0, []
    for text in map(decode, damage(SCHEDULES, 2000)):
        try:
            schedule = Schedule.parse(text, job_name="a", zone=UTC)
        except ScheduleError as error:
            errors.append(error)
            continue
        valid += 1
        assert all([describe(schedule), *schedule.findings()])
        assert Schedule.parse(schedule.resolved, job_name="b", zone=UTC).next_after(0) == schedule.next_after(0) != 0
    assert min(valid, len(errors)) > 50
    assert all(error.field and error.field in str(error) for error in errors)


@pytest.mark.parametrize(
    ("text", "column", "values"),
    [("6~8 * * * *", 1, "6 7 8"), ("0 ~1 * * *", 2, "0 1"), ("0 0 27~ * *", 3, "27 28"), ("0 0 * * sat~sun", 5, "6 7")],
)
def test_a_tilde_picks_from_its_whole_range(text, column, values):
    assert {Schedule.parse(text, job_name=str(i), zone=UTC).columns[column] for i in range(30)} == set(values.split())


def test_no_crontab_entry_disappears_without_a_finding(load_files):
    for data in damage(ENTRIES + VARIABLES, 150, lines=4):
        result = load_files({"crontab": data}, path="crontab", environ={"CRONSTABLE_LIKE_CRON": str(len(data) % 2)})
        assert format_findings(result.findings).encode() or result.config
        assert all(1 <= finding.line <= data.count(b"\n") + 1 for finding in result.findings)
        if result.config is not None:
            entries = {f"crontab:{n}" for n, line in enumerate(data.split(b"\n"), 1) if line[:1] in (b"0", b"*", b"@")}
            assert entries <= {job.name for job in result.config.jobs}


def test_an_imported_crontab_is_yaml_with_the_same_commands():
    for text in map(decode, damage(ENTRIES + VARIABLES, 1000, lines=4)):
        entries = list(CrontabReader(lambda *_: None, system=len(text) % 4 == 0, for_import=True).parse(text))
        jobs = yaml.load(format_lines(entries), yaml.CSafeLoader)["jobs"]
        assert [job["command"] for job in jobs] == [entry.command for entry in entries]


def test_env_files():
    for text in map(decode, damage([*VARIABLES, "export C=hunter2 # a"], 2000, lines=3)):
        messages = []
        try:
            variables = parse_env_file(text, messages.append)
        except EnvFileError as error:
            messages.append(str(error))
        else:
            assert all(b"\0" not in f"{name}{value}".encode() for name, value in variables.items())
        assert all(message.startswith("line ") and "hunter2 #" not in message for message in messages)


def test_yaml():
    for text in map(decode, damage(["a: &a\n  - command: 'b' # c\n    d: {e: [f]}\ng: *a\nh: |\n  i"], 1000)):
        document = parse("f", text)
        assert format_findings(document.findings).encode() or document.root is not None
