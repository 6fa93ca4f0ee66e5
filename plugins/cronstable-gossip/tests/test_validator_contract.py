"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
cluster:
  nodeName: a
  listen: 127.0.0.1:8443
  electLeader: true
  tls: {ca: ca.pem, cert: a.pem, key: a.key}
  peers: [{host: "b:8443"}]  # problem: electing among two
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("gossip", CONFIG)
