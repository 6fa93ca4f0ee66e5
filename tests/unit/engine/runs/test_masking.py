"""The secrets of a runner's section and of lost files, and the masking of streams that are not captured."""

from dataclasses import replace

import pytest

from cronstable.model.runs import RunKey
from cronstable.testing.clock import VirtualClock
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs import masking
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


def test_a_variable_that_is_written_as_a_secret_is_masked_under_any_name():
    job = make_job(environment=(("DSN", "sesame"), ("PLACE", "garden")), masked_variables=("DSN",))
    assert open_mask(job).apply("sesame garden") == "[redacted] garden"


def test_a_proxy_variable_is_masked_if_it_has_a_login():
    variables = {"HTTPS_PROXY": "http://ann:hunter22@proxy:3128", "http_proxy": "http://open:3128"}
    text = open_mask(make_job(environment=tuple(variables.items()))).apply(" ".join(variables.values()))
    assert ("hunter22" in text, text.endswith(" http://open:3128")) == (False, True)


@pytest.mark.anyio
@pytest.mark.parametrize("size", [1, 3, 7, 50, 999])
@pytest.mark.parametrize("end", ["\n", "\r", ""])
async def test_a_relay_masks_a_secret_wherever_the_stream_is_cut_and_holds_little(size, end, monkeypatch):
    monkeypatch.setattr(masking, "MAX_BUFFERED_BYTES", 40)
    relay = masking.MaskedRelay(open_mask(make_job(), API_TOKEN="gehéim"))
    data = "".join(f"{'ä' * number}gehéim{end}" for number in range(20)).encode() + b"\xff"
    passed = b"".join([await relay.feed(data[at : at + size]) for at in range(0, len(data), size)])
    assert len(relay._buffer) <= 40
    assert passed + relay.finish() == data.replace("gehéim".encode(), b"[redacted]") + b"\n"


class Files:
    """A daemon's secrets, with one file in a section or in the job."""

    def __init__(self, path, place):
        source = {"fromFile": str(path)}
        self.job = make_job(raw={"engine": {"login": source}} if place == "job" else {})
        self.clock, self.work, self.error = VirtualClock(), [], None
        sources = [source] if place == "section" else []
        self.secrets = masking.SecretReader(
            list_sources=lambda: sources, environ={}, threads=self, start=self.work.append, clock=self.clock
        )

    async def run(self, call, *, timeout, lane):
        if self.error:
            raise self.error
        return call()

    async def load(self):
        self.secrets.load([self.job])
        await self.work.pop()()

    async def open(self):
        mask = self.secrets.open(RunRequest(RunKey("r", "job", None), self.job))
        await mask.refresh()
        return mask


@pytest.mark.anyio
@pytest.mark.parametrize("place", ["section", "job"])
@pytest.mark.parametrize("fate", ["deleted", "emptied", PermissionError, TimeoutError])
async def test_a_lost_file_is_masked_with_its_last_secret(tmp_path, place, fate):
    (path := tmp_path / "secret").write_text("sesame-one\n")
    files = Files(path, place)
    await files.load()
    if fate == "deleted":
        path.unlink()
    elif fate == "emptied":
        path.write_text("\n")
    else:
        files.error = fate
    await files.load()
    mask = await files.open()
    assert (mask.apply("42 sesame-one"), mask.unreadable) == ("42 [redacted]", "")


@pytest.mark.anyio
async def test_a_file_that_comes_back_during_a_run_is_masked_too(tmp_path):
    (path := tmp_path / "secret").write_text("sesame-one")
    files = Files(path, "section")
    await files.load()
    path.unlink()
    mask = await files.open()
    path.write_text("sesame-two")
    await mask.refresh(0)
    assert mask.apply("sesame-one sesame-two") == "[redacted] [redacted]"


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("place", "error", "is_withheld"),
    [
        ("section", None, False),
        ("section", PermissionError, True),
        ("section", TimeoutError, True),
        ("job", None, True),
    ],
)
async def test_a_file_that_was_never_read_withholds_output_if_the_run_may_know_it(tmp_path, place, error, is_withheld):
    files = Files(tmp_path / "absent", place)
    files.error = error
    await files.load()
    assert bool((await files.open()).unreadable) == is_withheld


def test_the_variables_of_one_job_do_not_mask_the_output_of_another():
    secrets = make_secrets(VirtualClock(), None)
    jobs = make_job(environment=(("API_TOKEN", "failed"),)), make_job()
    masks = [secrets.open(RunRequest(RunKey("r", "job", None), job)) for job in jobs]
    assert [mask.apply("it failed") for mask in masks] == ["it [redacted]", "it failed"]
