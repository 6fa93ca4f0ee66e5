"""The kit catches stores that fail only with many, odd or old keys, or that report a wrong time."""

import fnmatch
import re
import time
from datetime import UTC, datetime
from urllib.parse import urlsplit

import pytest

from cronstable.leadership import CasStore, LeaseTiming
from cronstable.testing import CasHarness, ClaimLogContract, LeaseFaultContract, LeaseStoreContract
from cronstable.testing.kit import violations
from cronstable.testing.memory import MemoryHarness, MemoryLeaseStore
from tests.unit.testing.planted_plugins import read_failure


class Right(CasStore):
    """``data`` has the value and the expiry of each key. Each method below is a place for one mistake."""

    def __init__(self, host, data):
        super().__init__(host, LeaseTiming.for_ttl(15))
        self.data = data

    def find(self, key):
        return [key] if key in self.data else []

    find_to_read = find_to_compare = find_to_delete = find

    def now(self):
        return time.monotonic()

    def keep_for(self):
        return float("inf")

    def select(self, names):
        return {name: self.data[name][0] for name in names if self.data[name][1] > self.now()}

    async def get(self, keys):
        return self.select(name for key in keys for name in self.find_to_read(key))

    async def swap(self, key, old, new, also):
        if self.select(self.find_to_compare(key)).get(key) != old:
            return False
        expiry = self.now() + self.keep_for()
        for name, value in {key: new, **also}.items():
            if value is not None:
                self.data[name] = (value, expiry)
                continue
            for found in self.find_to_delete(name):
                del self.data[found]
        return True


def harness_with(**methods):
    data, kind = {}, type("Store", (Right,), methods)
    return CasHarness(lambda host: kind(host, data))


def in_page(page):
    return lambda self, key: [key] if key in list(self.data)[page] else []


def matching(matches):
    return lambda self, key: [name for name in self.data if matches(name, key)]


def like(name, key):
    return re.fullmatch(re.escape(key).replace("%", ".*").replace("_", "."), name)


@pytest.mark.parametrize("method", ["find_to_read", "find_to_compare", "find_to_delete"])
@pytest.mark.parametrize("page", [slice(100), slice(1024), slice(-1000, None)], ids=str)
def test_a_store_that_reads_one_page_is_caught(method, page):
    assert "read all pages" in read_failure(LeaseStoreContract, "than_a_page", harness_with(**{method: in_page(page)}))


@pytest.mark.parametrize("method", ["find_to_read", "find_to_delete"])
@pytest.mark.parametrize(
    "matches",
    [
        str.startswith,
        fnmatch.fnmatchcase,
        like,
        lambda name, key: re.fullmatch(key, name),
        lambda name, key: name == urlsplit(key).path,
    ],
    ids=["prefix", "glob", "like", "regex", "url"],
)
def test_a_store_that_takes_a_key_for_a_pattern_is_caught(method, matches):
    harness = harness_with(**{method: matching(matches)})
    assert "Compare whole keys" in read_failure(LeaseStoreContract, "no_pattern", harness)


@pytest.mark.parametrize(
    "methods",
    [
        {"keep_for": lambda self: 10 * self.timing.ttl},
        {"keep_for": lambda self: 365 * 86400, "now": lambda self: time.time()},
        {"keep_for": lambda self: 86400, "now": lambda self: self.host.clock.now().wall},
        {"keep_for": lambda self: 86400, "now": lambda self: self.host.clock.now().boot},
    ],
    ids=["ttls", "python's clock", "wall clock", "boot clock"],
)
def test_a_store_whose_keys_expire_is_caught(methods):
    assert "A key has expired" in read_failure(LeaseStoreContract, "many_ttls", harness_with(**methods))


def count_whole_seconds(self):
    if not (seconds := int(self.timing.ttl * 4)):
        raise OSError("invalid expire time")
    return seconds


def test_an_expiry_in_whole_seconds_is_caught():
    harness = harness_with(keep_for=count_whole_seconds)
    assert "A key has expired" in read_failure(LeaseFaultContract, "in_real_time", harness)


def test_claims_that_expire_in_a_format_of_their_own_are_caught():
    class Expires(MemoryLeaseStore):
        async def read(self, number):
            return await super().read(number) if time.time() < started + 86400 else None

    started = time.time()
    assert "A record has expired" in read_failure(ClaimLogContract, "many_ttls", MemoryHarness(Expires))


@pytest.mark.parametrize(
    "read",
    [
        lambda: time.time() * 1000,
        lambda: time.time() + 3600,
        lambda: time.time() - 946_684_800,
        lambda: datetime.now(UTC).replace(tzinfo=None).timestamp(),
        time.monotonic,
        lambda: 0,
    ],
    ids=["milliseconds", "local time", "since 2000", "no zone", "uptime", "zero"],
)
def test_a_wrong_time_is_caught(read):
    async def read_time(self):
        return read()

    assert "seconds since 1970" in read_failure(ClaimLogContract, "own_clock", harness_with(read_time=read_time))


@pytest.mark.parametrize(
    ("at", "is_right"), [(time.time() - 200 * 86400, True), (time.time() * 1000, False)], ids=[0, 1]
)
def test_a_simulated_server_may_have_another_date_but_no_other_unit(at, is_right):
    class Dated(MemoryLeaseStore):
        def wall(self):
            return at

    failed = violations(ClaimLogContract, lambda: MemoryHarness(Dated))
    assert list(failed) == ([] if is_right else ["test_the_store_tells_its_own_clock"])


@pytest.mark.anyio
async def test_a_store_may_refuse_keys_and_ttls_that_the_host_never_has():
    def find(self, key):
        if not re.fullmatch(r"[\w/-]+", key) or self.timing.ttl < 1:
            raise ValueError(key)
        return Right.find(self, key)

    suite = LeaseStoreContract()
    for test in (suite.test_a_key_is_no_prefix_and_no_pattern, suite.test_a_key_outlives_many_ttls):
        await test(harness_with(find_to_read=find, find_to_compare=find))
