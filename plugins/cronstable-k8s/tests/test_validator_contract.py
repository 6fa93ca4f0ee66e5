"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
cluster:
  backend: kubernetes
  kubernetes:
    kubeconfig: /etc/kubeconfig
    retryPeriodSeconds: 0.2  # problem: times a second
jobs:
  - name: a
    schedule: "@daily"
    kubernetesJob: {image: backup}  # problem: has no credentials
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self, monkeypatch):
        monkeypatch.delenv("KUBECONFIG", raising=False)
        monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
        return ValidatorHarness("kubernetes", CONFIG)
