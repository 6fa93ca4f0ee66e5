"""Lets the assertions of the probes show their values."""

import pytest

pytest.register_assert_rewrite("tests.scenarios.week.facts", "tests.scenarios.week.story")
