"""The message of the morning audit."""

import pytest

from cronstable.messages.report_text import CHAT_LINE_LENGTH, CHAT_LINES
from cronstable_daemon.cli.remote.history.audit_text import Reach
from cronstable_daemon.cli.remote.history.digest import format_digest
from cronstable_daemon.cli.remote.selection import Selection

HERE = Reach({}, {})
NIGHT = "2027-01-15T03:00:00+00:00"


def series(job, *, parent=None, blocks=(), **repair):
    root = parent or job
    return {
        "job": job,
        "first": NIGHT,
        "last": NIGHT,
        "count": 1,
        "text": "blocked" if parent else "failed",
        "blocks": [*blocks],
        "blocked_by": parent and {"job": parent, "scheduled_at": NIGHT},
        "repair": {"job": root, "here": True, "command": f"cronstable rerun {root}", **repair},
    }


def digest(*undone, reach=HERE, **fields):
    text = format_digest({"to_repair": len(undone), "undone": [*undone], **fields}, reach)
    assert len(text.splitlines()[1:]) <= CHAT_LINES
    return text


def list_shown(text):
    return [line.split()[0] for line in text.splitlines() if "2027-01-15" in line]


@pytest.mark.parametrize("count", [1, 3, 4, 1000])
def test_a_digest_fits_a_chat_and_parts_no_command_from_its_warning(count):
    text = digest(*(series("pay", command=f"forced {night}", confirm="confirm") for night in range(count)))
    title, *lines = text.splitlines()
    assert (title, lines[-1]) == (f"{count:,} to repair", "    cronstable rerun --to-repair")
    assert len(list_shown(text)) == text.count("if it has not:\n    forced") == min(count, 3)
    assert ("the whole list" in text) == (f"not shown: {count - 3} more cause" in text) == (count > 3)


def test_causes_come_before_the_jobs_that_they_block():
    children = [f"mail-{number}" for number in range(30)]
    blocked = [series(name, parent="invoice") for name in children]
    incident = {"job": "boot", "at": NIGHT, "text": "failed", "repair": {"here": True, "command": "run"}}
    text = digest(series("invoice", blocks=children), *blocked, series("backup"), incidents=[incident])
    assert list_shown(text) == ["invoice", "backup", "boot", *children[:10]]
    assert "\n    cronstable rerun invoice\n" in text
    assert f"\nnot shown: 20 blocked jobs: {', '.join(children[10:28])}, [...]\n" in text


@pytest.mark.parametrize("count", [30, 2000])
def test_parents_and_owed_work_are_kept_among_many_causes(count):
    others = [series(f"sync-{number}") for number in range(count)]
    chain = series("invoice", blocks=["mail"]), series("mail", parent="invoice")
    text = digest(*others, series("charge"), *chain, *others[:1], owed={"charge": 1})
    assert list_shown(text)[:3] == ["invoice", "charge", "sync-0"]
    assert f"not shown: {count + 3 - len(list_shown(text))} more causes: sync-" in text
    assert "sync-29," in text
    assert "not shown: 1 blocked job: mail\n" in text
    assert max(map(len, text.splitlines())) <= CHAT_LINE_LENGTH


def test_one_job_does_not_fill_the_message():
    nights = [series("charge", command=f"rerun {night}") for night in range(20)]
    assert list_shown(digest(*nights, series("backup"), owed={"charge": 20}))[:3] == ["charge", "backup", "charge"]


def test_many_problems_hide_neither_the_cause_nor_that_the_list_is_incomplete():
    text = digest(series("pay"), problems=[f"node {number} is down" for number in range(30)])
    assert list_shown(text) == ["pay"]
    assert "the account is incomplete: node 29 is down\nnot shown: 28 more warnings\n" in text


def test_an_incomplete_list_is_not_called_empty():
    text = digest(problems=["b is down"])
    assert text == "The list of what to repair is incomplete\nthe account is incomplete: b is down"


@pytest.mark.parametrize("option", ["", " --force"])
def test_the_last_command_does_not_promise_a_forced_repair(option):
    assert ("to repair all:" in digest(series("pay", command=f"cronstable rerun pay{option}"))) == (not option)


def test_the_last_command_reaches_the_node_that_was_asked():
    text = digest(series("pay"), reach=Reach({"--url": "http://b:8080", "--token-file": "/my token"}, {}))
    assert text.endswith("    cronstable rerun --to-repair --url http://b:8080 --token-file '/my token'")


def test_the_last_command_repairs_only_the_audited_jobs():
    selection = Selection(["pay-*"], ["R&D"]).to_arguments()
    text = format_digest({"to_repair": 1}, Reach({"--url": "http://b"}, {}), selection)
    assert text.endswith("cronstable rerun --to-repair '--tag=R&D' --url http://b -- 'pay-*'")


def test_one_outage_does_not_push_out_another_error():
    outage = [series(f"sync-{n}") | {"error": f"sync-{n}: 503"} for n in range(30)]
    assert "disk full" in digest(*outage, series("backup") | {"error": "disk full"})
