"""Checks that a backend's test module contains the contract suites for the capabilities that it declares.

Add a test like this one to the module::

    from cronstable.testing.levels import certify

    def test_what_we_promise():
        certificate = certify(__name__, capabilities=CAPABILITIES)
        assert certificate.level is Level.FAULTS, certificate

``certify`` only inspects the module's test classes. pytest runs them.
"""

import inspect
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import IntEnum
from types import ModuleType
from typing import Final

from cronstable.plugin.descriptors import Capability
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.election_contract import ElectionContract
from cronstable.testing.fault_contract import ClaimFaultContract, LeaseFaultContract
from cronstable.testing.kit import ContractKit, find_overridden, find_skip_marks
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.marks_contract import RebootMarksContract


class Level(IntEnum):
    """The guarantees that a backend is tested for. Each level includes the lower ones."""

    NONE = 0
    SAFETY = 1  # the lease has at most one holder
    LIVENESS = 2  # the host's driver elects a leader in bounded time
    CLAIMS = 3  # each occurrence is claimed once
    FAULTS = 4  # all of this survives lost, late and repeated requests, and outside changes to the lease


SUITES_BY_LEVEL: Final[dict[Level, tuple[type[ContractKit], ...]]] = {
    Level.SAFETY: (LeaseStoreContract,),
    Level.LIVENESS: (ElectionContract,),
    Level.CLAIMS: (ClaimLogContract,),
    Level.FAULTS: (LeaseFaultContract, ClaimFaultContract),
}

SUITES_BY_CAPABILITY: Final[dict[Capability, tuple[type[ContractKit], ...]]] = {
    Capability.LEASE: (LeaseStoreContract, ElectionContract),
    Capability.REBOOT_MARKS: (RebootMarksContract,),
    Capability.OCCURRENCE_CLAIMS: (ClaimLogContract,),
}


@dataclass(frozen=True, slots=True)
class Certificate:
    """The level that a test module reaches, the names of its contract suites and their number of tests.

    ``missing`` names the capabilities and suites that the next level needs.
    """

    level: Level
    suites: tuple[str, ...]
    tests: int
    missing: tuple[str, ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        text = (
            f"level {self.level.name.lower()}: {', '.join(self.suites) or 'no suite'} ({self.tests} tests of the kit)"
        )
        if self.missing:
            text += f"; level {Level(self.level + 1).name.lower()} needs {' and '.join(self.missing)}"
        return text


class NotCertified(AssertionError):
    """The test module lacks or changes a suite that the backend must pass."""


def certify(module: ModuleType | str, *, capabilities: Iterable[Capability] = ()) -> Certificate:
    """Return the certificate for the suites in ``module``, given as an object or by name.

    Raises ``NotCertified`` if a test of the kit is changed or skipped, or if a capability has no suite.
    """
    suites = _find_suites(sys.modules[module] if isinstance(module, str) else module)
    declared = frozenset(capabilities)
    _require_unchanged(suites)
    _require_proofs(suites, declared)
    level = Level.NONE
    for step in (Level.SAFETY, Level.LIVENESS, Level.CLAIMS, Level.FAULTS):
        if not all(_has_suite(suites, kit) for kit in SUITES_BY_LEVEL[step]):
            break
        level = step
    known: list[type[ContractKit]] = [kit for kits in SUITES_BY_LEVEL.values() for kit in kits]
    known.append(RebootMarksContract)
    present = [kit for kit in known if _has_suite(suites, kit)]
    tests = sum(len(kit.kit_tests()) for kit in present)
    return Certificate(level, tuple(kit.__name__ for kit in present), tests, _list_missing(level, present, declared))


def _find_suites(module: ModuleType) -> list[type[ContractKit]]:
    """Return the contract suites that ``module`` defines and pytest collects."""
    return [
        cls
        for _, cls in inspect.getmembers(module, inspect.isclass)
        if issubclass(cls, ContractKit) and cls.__module__ == module.__name__ and cls.__name__.startswith("Test")
    ]


def _require_unchanged(suites: list[type[ContractKit]]) -> None:
    """Raise ``NotCertified`` if a suite changes or skips a test of the kit."""
    problems = [
        f"{suite.__name__}: {problem}"
        for suite in suites
        for problem in (*find_overridden(suite), *find_skip_marks(suite))
    ]
    if problems:
        raise NotCertified("tests of the contract kit are changed or skipped: " + "; ".join(problems))


def _require_proofs(suites: list[type[ContractKit]], declared: frozenset[Capability]) -> None:
    """Raise ``NotCertified`` unless the suites test each declared capability."""
    for capability in sorted(declared):
        missing = ", ".join(
            kit.__name__ for kit in SUITES_BY_CAPABILITY.get(capability, ()) if not _has_suite(suites, kit)
        )
        if missing:
            raise NotCertified(f"the capability {capability.name} has no proof: there is no test of {missing}")
    expiring = [suite.expires_itself for suite in suites if issubclass(suite, LeaseFaultContract)]
    if expiring and any(expiring) is not (Capability.EXPIRES_ITSELF in declared):
        raise NotCertified("expires_itself of the fault suite and the capability EXPIRES_ITSELF disagree")
    keeping = [suite.keeps_nonce for suite in suites if issubclass(suite, LeaseFaultContract)]
    if Capability.KEEPS_NONCE in declared and not any(keeping):
        raise NotCertified("the capability KEEPS_NONCE has no proof: set keeps_nonce = True in the fault suite")


def _list_missing(level: Level, present: list[type[ContractKit]], declared: frozenset[Capability]) -> tuple[str, ...]:
    if level is Level.FAULTS:
        return ()
    absent = [kit for kit in SUITES_BY_LEVEL[Level(level + 1)] if kit not in present]
    needed = [capability for capability, kits in SUITES_BY_CAPABILITY.items() if set(kits) & set(absent)]
    capabilities = [f"the capability {capability.name}" for capability in needed if capability not in declared]
    suites = [f"the suite {kit.__name__}" for kit in absent]
    return (*capabilities, *suites)


def _has_suite(suites: Iterable[type[ContractKit]], kit: type[ContractKit]) -> bool:
    return any(issubclass(suite, kit) for suite in suites)
