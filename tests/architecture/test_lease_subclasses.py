"""Checks that the plugins' elections hide no private member of ``LeaseBackend``."""

import inspect
import re

import pytest
from cronstable_etcd.backend import EtcdElection
from cronstable_fs.backend import FilesystemElection
from cronstable_k8s.backend import KubernetesElection

from cronstable.leadership import LeaseBackend


def list_private_members(cls: type) -> set[str]:
    return set(re.findall(r"(?:self\.|def )(_[a-z]\w*)", inspect.getsource(cls)))


@pytest.mark.parametrize("election", [EtcdElection, FilesystemElection, KubernetesElection])
def test_private_members_differ_from_those_of_the_base_class(election: type) -> None:
    # Both classes store the same host.
    assert list_private_members(election) & list_private_members(LeaseBackend) <= {"_host"}
