"""Seeded property tests: a decoder returns a value or its documented error for any input.

Random bytes rarely pass a parser, so the inputs are valid records with damage at each position.
"""

import json
import random
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from cronstable_etcd import record as etcd_record
from cronstable_etcd import wire
from cronstable_fs import checksum
from cronstable_fs import record as fs_record
from cronstable_gossip import decisions, payload
from cronstable_gossip.membership import Node, Timing
from cronstable_gossip.model import LocalNode, Member, PollSuccess, Report
from cronstable_k8s import claim_log, reboot_marks
from cronstable_k8s import record as k8s_record
from cronstable_k8s import store as k8s_store

from cronstable_daemon.cli.state import archive
from cronstable_daemon.engine.claims.rules import handover_notes
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.types import Ledger
from cronstable_daemon.engine.gate.rules import pauses
from cronstable_daemon.engine.missed.rules import missed
from cronstable_daemon.engine.recovery import old_streams
from cronstable_daemon.engine.retry.rules import records as retry_records
from cronstable_daemon.engine.state.rules import counters, records, retention, slots
from tests.state_items import read_backup, write_backup

pytestmark = pytest.mark.slow

DATA = Path(__file__).with_name("data")
HOLE = "<hole>"
VALUES = [
    *(b"null", b"true", b"0", b"-1", b"1.5", b"1e300", b"-1e300", b"1e999", b"NaN", b"-Infinity", b"[]", b"{}"),
    *(b"9" * digits for digits in (20, 400, 5000)),
    *(b'""', b'"\\u0000"', b'"\\ud800"', b'"\xed\xa0\x80"', b'["\\udfff"]', b'{"\\ud800":1}', b"[[1,2,3]]"),
    *(b'"0001-01-01T00:00:00+23:59"', b'"9999-12-31T23:59:59-23:59"'),
    *(b"[" * depth + b"]" * depth for depth in (100, 20_000)),
]


def dump(document):
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def punch_holes(value):
    """Yield copies of ``value`` with ``HOLE`` at each position, and under a new key of each object."""
    yield HOLE
    if isinstance(value, dict):
        yield value | {"new": HOLE}
        for key, item in value.items():
            yield from (value | {key: changed} for changed in punch_holes(item))
    elif isinstance(value, list):
        for index, item in enumerate(value[:3]):
            yield from ([*value[:index], changed, *value[index + 1 :]] for changed in punch_holes(item))


def find_deepest_list():
    """Return the greatest nesting that ``json`` parses here. Later steps may lack the stack for it."""
    low, high = 1, 20_000
    while low + 1 < high:
        middle = (low + high) // 2
        try:
            json.loads("[" * middle + "]" * middle)
            low = middle
        except RecursionError:
            high = middle
    return low


def damage(sample):
    rng, deepest = random.Random(sample), find_deepest_list()
    deep = [b"[" * depth + b"]" * depth for depth in range(deepest - 6, deepest, 2)]
    for template in map(dump, punch_holes(json.loads(sample))):
        yield from (template.replace(dump(HOLE), value) for value in (*VALUES, *deep))
    for _ in range(200):
        start = rng.randrange(len(sample))
        insert = rng.choice([b"", rng.randbytes(rng.randrange(1, 9)), rng.choice(VALUES), b"\\ud800"])
        yield sample[:start] + insert + sample[start + rng.choice([0, 1, 9, len(sample)]) :]


def read_line(pattern, number=0):
    return min(DATA.glob(pattern)).read_bytes().splitlines()[number]


STATE_DECODERS = {
    "runs": lambda row: (run := records.decode_run("job", row)) and records.encode_run(run, "node"),
    "retries": lambda row: (retry := retry_records.decode(row)) and retry_records.encode(retry),
    "catchup": lambda row: (point := missed.Checkpoint.decode(row)) and point.encode(0),
    "counters": lambda row: counters.encode_counters(counters.decode_counters(row)),
    "manifests": lambda row: (manifest := retention.decode_manifest(row)) and manifest.encode(),
    "paused": lambda row: pauses.find_pause_start(pauses.replay([row])[1], 1798162400),
    "inflight": lambda row: len(old_streams.find_open_runs("job", [row])),
}


@pytest.mark.parametrize("stream", STATE_DECODERS)
def test_a_state_record_is_rejected_or_can_be_stored_again(stream):
    sample, decode = read_line(f"state/default/records/{stream}%2F*/*.json"), STATE_DECODERS[stream]
    assert decode(records.decode(sample))
    for data in damage(sample):
        if (row := records.decode(data)) is not None:
            retention.find_latest_time(row)
            slots.find_canceller(row, 1)
            records.encode({"again": decode(row)})


def use_lease_file(data):
    return fs_record.decode(data, "cluster/leader", 15), fs_record.decode_process_lock(data)


def use_etcd_keys(data):
    key = wire.KeyValue(value=data)
    etcd_record.decode_nonce(data)
    return [etcd_record.Snapshot(1, each, each, key).to_observation(15) for each in (key, None)]


def use_kubernetes_lease(data):
    try:
        lease = k8s_record.Lease.of(json.loads(data))
    except ValueError, RecursionError, msgspec.ValidationError:
        return None
    return lease.to_observation(15), k8s_record.measure_annotations(lease.build_update({}, {}))


def use_annotation(data):
    text = data.decode(errors="replace")
    for spec in (LEASE["spec"], {}):
        metadata = LEASE["metadata"] | {"annotations": {k8s_record.TERM: text}}
        k8s_record.Lease.of(LEASE | {"metadata": metadata, "spec": spec}).to_observation(15)
    k8s_record.measure_annotations({"metadata": {"annotations": {"marks": reboot_marks.add(text, "s", "job", "n")}}})
    return claim_log.decode(text.strip('"')), k8s_store._decode_time(text), k8s_store._unpack(text)


def use_report(data):
    node = Node(LocalNode("b", "i-b", "v1:0", "v1", "single-leader", True), ["a:1"], Timing(1, 2), now=0)
    report = payload.parse(data)
    node.record_poll(0, PollSuccess(report, 0, 0), 0)
    node.settle(0)
    return node.get_view(0), payload.build(node.build_report(0, report.summaries), 0)


TERM = {"holder": "a#1", "fence": 1, "ttl": 15, "nonce": "n", "returned": ["run"]}
LEASE = {
    "kind": "Lease",
    "metadata": {"uid": "u", "resourceVersion": "1", "annotations": {k8s_record.TERM: json.dumps(TERM)}},
    "spec": {"holderIdentity": "a#1", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"},
}
MARKS = {"jobSetId": "s", "jobs": ["a"], "nonces": {"a": "n"}}
SUMMARY = {"running": 0, "enabled": True, "scheduled_in": 1, "last": {"outcome": "success", "duration": 1}}
REPORT = Report("a", "v1:0", "v1", "i-a", 2, members=(Member("b", "i-b", True),), summaries={"job": SUMMARY})
DECISION = {"decided_at": 1, "verdict": "run", "reason": "leader", "evidence": {"a": 1}, "provisional": False}
FORMATS = {
    "claim": (
        read_line("election/default/claims/*/000000000002"),
        lambda data: claim_records.apply(Ledger(), 1, claim_records.decode(data)),
        claim_records.DamagedRecordError,
    ),
    "handover note": (dump({"v": 1, "t": "t", "n": "n", "r": {"run": "job"}, "c": ["run"]}), handover_notes.decode),
    "checksum": (
        read_line("state/default/records/runs*/*.json", 1),
        lambda data: checksum.verify_checksum(b"{}\n" + data + b"\n"),
    ),
    "lease file": (read_line("election/default/leases/*.lease"), use_lease_file),
    "etcd keys": (dump(TERM), use_etcd_keys),
    "kubernetes lease": (dump(LEASE), use_kubernetes_lease),
    "kubernetes term": (dump(TERM), use_annotation),
    "kubernetes marks": (dump(MARKS | {"others": [MARKS | {"jobSetId": "t"}]}), use_annotation),
    "kubernetes note": (k8s_store._pack(b"note", 1).encode(), use_annotation),
    "kubernetes claims": (dump(claim_log.encode(claim_log.Log(1, (b"a", b"b")))), use_annotation),
    "gossip report": (payload.build(REPORT, 0).content, use_report, payload.BadReport),
    "gossip push": (payload.build_reboot_ran("v1:0", ["a"]), payload.parse_reboot_ran, payload.BadReport),
    "gossip stats": (dump({"cpu_count": 2}), lambda data: payload.parse_stats(data.decode(errors="surrogateescape"))),
    "gossip decisions": (
        dump({"node_name": "a", "decisions": [DECISION]}),
        lambda data: payload.encode(decisions.parse(data, "a", 5)),
        payload.BadReport,
    ),
}


@pytest.mark.parametrize("name", FORMATS)
def test_damage_gives_a_value_or_the_documented_error(name):
    sample, use, *errors = FORMATS[name]
    assert use(sample)
    for data in damage(sample):
        with suppress(*errors):
            use(data)


@pytest.mark.parametrize("number", range(3), ids=["header", "item", "trailer"])
def test_a_damaged_backup_is_refused_or_intact(number, tmp_path):
    path, contents = tmp_path / "backup", {("stream", "runs/a"): [b"{}", b"\xff"]}
    write_backup(path, contents)
    lines = path.read_bytes().splitlines()
    for data in damage(lines[number]):
        path.unlink()
        path.write_bytes(b"\n".join([*lines[:number], data, *lines[number + 1 :], b""]))
        with suppress(archive.BadArchive):
            archive.scan(str(path))
            assert read_backup(path) == contents
