"""``backfill``, ``rerun`` and ``run`` on a real daemon whose chain has failed on some nights."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.remote import overlap
from cronstable_daemon.cli.remote.repair import rerun as rerun_module
from tests.terminal import shorten

pytestmark = pytest.mark.integration

NIGHTS = [f"{datetime.now(UTC) - timedelta(days=days):%Y-%m-%d}T00:00:00Z" for days in (4, 3, 2)]
RANGE = ("--from", NIGHTS[0], "--to", NIGHTS[-1])
PARENTS = {
    "orders": [],
    "users": [],
    "invoice": ["orders"],
    "charge": ["invoice"],
    "report": ["orders", "users"],
    "undo": [{"job": "orders", "when": "failure"}],
    "apologise": ["undo"],
}


class Shop:
    """A job fails for a night if the file ``JOB-NIGHT`` exists."""

    def __init__(self, folder, url, capsys):
        self.folder, self.url, self.capsys = folder, url, capsys

    def send(self, *arguments):
        code = run((*arguments, "--url", self.url))
        return code, "".join(self.capsys.readouterr())

    def breaks(self, job, night):
        return self.folder / f"{job}-{NIGHTS[night]}"

    def list_done(self, job):
        rows = [line.split() for line in (self.folder / "done").read_text().splitlines()]
        return [NIGHTS.index(at) for name, at in rows if name == job and at in NIGHTS]


@pytest.fixture
def shop(daemon, tmp_path, capsys):
    work = "$CRONSTABLE_JOB_NAME $CRONSTABLE_SCHEDULED_AT"
    command = f"cd {tmp_path}; test ! -e slow || sleep 2; test ! -e {work.replace(' ', '-')} && echo {work} >> done"
    timings = {name: {"after": after} if after else {"schedule": "@daily"} for name, after in PARENTS.items()}
    jobs = [{"name": name, "command": command, **timing} for name, timing in timings.items()]
    (tmp_path / "done").touch()
    daemon.start({"jobs": jobs, "state": {"path": str(tmp_path / "state")}})
    return Shop(tmp_path, daemon.url, capsys)


def test_a_backfill_follows_the_chain(shop):
    shop.breaks("orders", 1).touch()
    code, said = shop.send("backfill", "orders", *RANGE, "--keep-going")
    assert (code, "invoice comes after orders, and has 3 occurrences left" in said) == (1, True)

    code, said = shop.send("backfill", "invoice", *RANGE)
    assert (code, shop.list_done("invoice")) == (1, [0, 2])
    assert f"{shorten(NIGHTS[1])} is not started, because its parent orders has not succeeded" in said

    shop.breaks("orders", 1).unlink()
    assert shop.send("backfill", "users", *RANGE)[0] == 0
    code, said = shop.send("backfill", "orders", *RANGE, "--with-children", "--dry-run")
    assert (code, said.count("would run"), shop.list_done("charge")) == (0, 1 + 1 + 3 + 3, [])
    assert shop.send("backfill", "orders", *RANGE, "--with-children", "--force")[0] == 0
    done = {job: sorted(shop.list_done(job)) for job in PARENTS}
    assert done == {job: [] if job in ("undo", "apologise") else [0, 1, 2] for job in PARENTS}


def test_a_rerun_fails_until_all_work_is_done(shop):
    rerun = ("rerun", "--scheduled-at", NIGHTS[0], "--wait")
    shop.breaks("users", 0).touch()
    assert shop.send(*rerun, "users", "--force")[0] == 1
    code, said = shop.send(*rerun, "orders", "--force")
    assert (code, f"report for {shorten(NIGHTS[0])}: blocked: users failed" in said) == (1, True)
    assert f"not done: report for {shorten(NIGHTS[0])}\n" in said

    shop.breaks("users", 0).unlink()
    (shop.folder / "slow").touch()
    code, said = shop.send(*rerun, "users")
    assert (code, shop.list_done("report"), f"waiting for users for {shorten(NIGHTS[0])}: " in said) == (0, [0], True)
    (shop.folder / "slow").unlink()
    code, said = shop.send(*rerun, "orders", "--force")
    assert (code, "also repeats work that has or may have succeeded: " in said) == (0, True)


def test_a_pattern_reruns_what_has_failed_once_and_asks_first(shop, monkeypatch):
    assert "none of these jobs has failed" in shop.send("rerun", "*")[1]
    rerun = ("rerun", "--scheduled-at", NIGHTS[0][:10], "--wait")
    code, said = shop.send(*rerun, "orders", "users")
    assert (code, said.count("may have succeeded")) == (1, 2)
    for name in ("orders", "users"):
        shop.breaks(name, 0).touch()
        assert shop.send(*rerun, name, "--force")[0] == 1
    assert shop.send(*rerun, "*", "--force")[0] == 2
    assert "no job is called 'x*', so nothing was rerun" in shop.send(*rerun, "orders", "x*")[1]

    shop.breaks("orders", 0).unlink()
    answers = [False, True]
    monkeypatch.setattr(rerun_module, "can_ask", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: answers.pop(0))
    code, said = shop.send(*rerun, "*")
    assert (code, said.count("  report for"), "would rerun" in said, shop.list_done("orders")) == (1, 1, True, [])
    code, said = shop.send(*rerun, "*")
    assert (code, shop.list_done("charge"), f"users for {shorten(NIGHTS[0])}" in said.splitlines()[-1]) == (
        1,
        [0],
        True,
    )

    shop.breaks("users", 0).unlink()
    code, said = shop.send(*rerun, "*", "--yes", "--json")
    assert (code, [each["job"] for each in json.loads(said[said.index("{") : said.rindex("}") + 1])["reruns"]]) == (
        0,
        ["users"],
    )
    assert {job: shop.list_done(job) for job in PARENTS} == {job: [0] for job in PARENTS}


@pytest.mark.parametrize(("answer", "runs"), [(None, 2), (True, 2), (False, 1)])
def test_a_second_run_for_a_time_is_asked_about_or_warned_of(shop, monkeypatch, answer, runs):
    start, questions = ("run", "charge", "--scheduled-at", NIGHTS[0], "--wait"), []
    assert "warning" not in shop.send(*start)[1]
    monkeypatch.setattr(overlap, "can_ask", lambda: answer is not None)
    monkeypatch.setattr(overlap.click, "confirm", lambda text, err: questions.append(text) or answer)
    _, said = shop.send(*start)
    assert ("".join(questions) + said).count(f"{shorten(NIGHTS[0])} has already succeeded") == 1
    assert (len(shop.list_done("charge")), len(questions)) == (runs, answer is not None)


def test_a_dismissal_covers_what_is_undone_and_can_be_rerun(shop):
    rerun, reason = ("rerun", "users", "--wait", "--scheduled-at"), ("--reason", "sent by hand")
    shop.breaks("users", 0).touch()
    assert [shop.send(*rerun, night, "--force")[0] for night in NIGHTS[:2]] == [1, 1]
    for arguments in ((), RANGE, (*RANGE[:2], *reason), (*RANGE, "--scheduled-at", NIGHTS[0], *reason)):
        assert shop.send("dismiss", "users", *arguments)[0] == 2
    listed = f"1 occurrence of users:\n  {shorten(NIGHTS[0])} (failed: exit 1)\n"
    assert f"would dismiss {listed}" in shop.send("dismiss", "users", *RANGE, "--dry-run")[1]
    code, said = shop.send("dismiss", "users", "--scheduled-at", NIGHTS[0][:10], *reason)
    assert (code, said) == (
        0,
        f"dismissed {listed}its blocked children are dismissed too: report\n",
    )
    code, said = shop.send("dismiss", "users", *RANGE, *reason)
    assert (code, "nothing is dismissed" in said) == (1, True)
    assert shop.send("dismiss", "users", *reason)[1].startswith("users has no open failure; closed any alert")
    assert "sent by hand" in shop.send("runs", "users")[1]
    assert ": users was dismissed by " in shop.send("why", "report", NIGHTS[0])[1]
    shop.breaks("users", 0).unlink()
    assert "was dismissed by " in shop.send(*rerun, NIGHTS[0])[1]
    shop.send(*rerun, NIGHTS[0], "--force")
    assert shop.list_done("users") == [1, 0]
