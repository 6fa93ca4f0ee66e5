"""Gives each test with a ``seed`` its seeds: one in ``make test``, more in CI, and thousands in ``make endurance``."""

import os

import pytest

from tests.fates.excused import SEEDS_IN_CI


def pytest_generate_tests(metafunc):
    if "seed" in metafunc.fixturenames:
        count = os.environ.get("CRONSTABLE_FATE_SEEDS", SEEDS_IN_CI[metafunc.module.SETUP])
        metafunc.parametrize("seed", [pytest.param(n, marks=pytest.mark.slow if n else ()) for n in range(int(count))])
