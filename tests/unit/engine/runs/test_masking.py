"""The secrets of a runner's section, and the masking of streams that are not captured."""

from dataclasses import replace

import pytest

from cronstable.engine.journal.request import RunRequest
from cronstable.engine.runs import masking
from cronstable.model.runs import RunKey
from cronstable.testing.clock import VirtualClock
from tests.daemons import make_job
from tests.masks import make_secrets


def open_mask(job, **variables):
    return make_secrets(VirtualClock(), None).open(RunRequest(RunKey("r", "job", None), job, variables=variables))


@pytest.mark.parametrize(
    "section",
    [
        {"env": {"API_TOKEN": "abcdef", "MAX_TOKENS": 1000}},
        {"environment": ["API_TOKEN=abcdef", "MAX_TOKENS=1000"]},
        {
            "spec": {
                "containers": [{"env": [{"name": "API_TOKEN", "value": "abcdef"}, {"name": "KEY", "valueFrom": {}}]}]
            }
        },
    ],
)
def test_the_variables_in_a_runners_section_are_masked_by_their_names(section):
    job = replace(make_job(raw={"engine": section}), runner="engine")
    assert open_mask(job).apply("abcdef 1000 None") == "[redacted] 1000 None"


@pytest.mark.anyio
@pytest.mark.parametrize("size", [1, 3, 7, 50, 999])
@pytest.mark.parametrize("end", ["\n", "\r", ""])
async def test_a_relay_masks_a_secret_wherever_the_stream_is_cut_and_holds_little(size, end, monkeypatch):
    monkeypatch.setattr(masking, "MAX_HELD_BYTES", 40)
    relay = masking.MaskedRelay(open_mask(make_job(), API_TOKEN="gehéim"))
    data = "".join(f"{'ä' * number}gehéim{end}" for number in range(20)).encode() + b"\xff"
    passed = b"".join([await relay.feed(data[at : at + size]) for at in range(0, len(data), size)])
    assert len(relay._held) <= 40
    assert passed + relay.finish() == data.replace("gehéim".encode(), b"[redacted]")
