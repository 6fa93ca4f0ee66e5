"""The error line is the one that a person would pick."""

import time
import tomllib
from pathlib import Path

import pytest

from cronstable.model.error_line import LINES_READ, MAX_ERROR_LENGTH, find_error_line

RECORDED = tomllib.loads(Path(__file__).with_name("error_outputs.toml").read_text(encoding="utf-8"))
METER = "  0     0    0     0    0     0      0      0 --:--:--  0:00:07 --:--:--     0\n"


@pytest.mark.parametrize("name", RECORDED)
def test_real_programs(name):
    case = RECORDED[name]
    assert find_error_line(case.get("stdout"), case.get("stderr")) == case["line"]


@pytest.mark.parametrize("name", [name for name, case in RECORDED.items() if "stdout" not in case])
def test_a_script_that_joins_the_streams_and_prints_around_the_program(name):
    case = RECORDED[name]
    output = f"Starting the export\nread 12 rows, 0 errors\n{case['stderr']}\nCleaning up...\nexit status 1\n"
    assert find_error_line(output, None) == case["line"]


@pytest.mark.parametrize(
    "text",
    [
        "> Datei fehlt",
        "loaded 5 rows\n> Backup failed, exiting.",
        "> Host key verification failed.\nERROR: backup failed",
        "> error: disk full\nwrote /var/log/error.log",
        "rm: cannot remove 'old': No such file\n> ValueError: no rows",
        "rm: cannot remove 'old': No such file\n> app.errors.BadFeed: no rows",
        "error: busy, retrying\n> the ledger is off",
        "error: survived\n" + "a row\n" * 11 + "> the ledger is off",
        "loaded 5 rows\n> Request failed with status code 503",
        "loaded 5 rows\n> Error: please set DB_URL",
        '> {"level":"error","msg":"no rows"}\n{"level":"info","msg":"cannot go on"}',
        "> panic: nil map\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:5 +0x1d\nexit status 2",
        "> a.rb:1:in `f': no rows (RuntimeError)\n\tfrom a.rb:2:in `<main>'",
        "> java.io.IOException: no rows\n" + "\tat org.framework.Error.call(Error.java:1)\n" * 400,
        "loaded 5 rows\n> gzip: stdout: Broken pipe",
        "> ERROR: no rows\nJob failed after 3.2 seconds\nFinished with 1 error(s)\nbackup.sh: error on line 12",
        "> curl: (60) SSL certificate\n\ncurl failed to verify the legitimacy of the server and therefore could not",
        "loaded 5 rows\n> The export could not find any of the files that it needs.",
        "> pg_dump: error: permission denied\npg_dump: detail: Query was: LOCK TABLE public.errors",
        "> FATAL ERROR: JavaScript heap out of memory\n 1: 0xb8 node::OOMErrorHandler() [node]\nAborted (core dumped)",
        "> Error: no rows\n    at f (a.js:1:1)\nEmitted 'error' event on Socket instance at:\n    at g (a.js:2:1)",
        "> Error: no rows\nnpm error Lifecycle script `sync` failed with error:\nnpm error code 1",
        "> make: *** [Makefile:2: all] Error 1",
        "+ cd /srv\n> + test -f ready",
        "> no rows\n[... output may be missing: the connection failed ...]",
    ],
    ids=lambda text: text[:40],
)
def test_the_marked_line_is_picked(text):
    [marked] = [line for line in text.split("\n") if line.startswith("> ")]
    assert find_error_line(None, text.replace(marked, marked[2:])) == marked[2:]


@pytest.mark.parametrize(
    ("stdout", "stderr", "line"),
    [
        (None, None, ""),
        ("no rows\n", " \n", "no rows"),
        ("error: a\n", "no rows\n", "no rows"),
        ("ERROR: no rows\n", "Warning: cannot use the cache\n", "ERROR: no rows"),
        ("12 rows\n", "Warning: cannot use the cache\n", "Warning: cannot use the cache"),
        ("no rows\n", METER, "no rows"),
        (None, METER, ""),
        (None, "10%\r\x1b[31mno rows\x1b[0m\r\n", "no rows"),
        (None, "Error in read(f) :\n  no rows\nExecution halted\n", "Error in read(f) : no rows"),
    ],
)
def test_the_streams(stdout, stderr, line):
    assert find_error_line(stdout, stderr) == line


@pytest.mark.parametrize("piece", ["a", " ", "1 ", "^", "(", "*** ", "exit code ", "\x1b]", "a ", "a.", ": a ", "\n"])
def test_long_output_takes_little_time(piece):
    output = f"warning: {piece * 2000}x\n" * LINES_READ
    began = time.process_time()
    assert len(find_error_line(output, output)) <= MAX_ERROR_LENGTH + len(" [...] ")
    assert time.process_time() - began < 10  # It takes under a second. A pattern that backtracks takes minutes.
