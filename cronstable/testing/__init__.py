"""The public test kit: virtual time, fault injection and the contract suites that a backend must pass.

Install ``cronstable[testing]``, subclass a suite, and return a harness for your store from the fixture ``harness``::

    import pytest
    from cronstable.testing import LeaseStoreContract

    class TestMyLease(LeaseStoreContract):
        @pytest.fixture
        def harness(self, tmp_path):
            return MyHarness(tmp_path)    # five methods: store, record, delete, garble, outage

The suites, their harnesses and the usual tools can be imported from here. Each is loaded on first use.

Suites: ``lease_contract``, ``election_contract``, ``marks_contract``, ``claims_contract``, ``fault_contract``,
``state_contract``, ``batch_contract``, ``bulk_contract``, ``runner_contract``, ``admission_contract``,
``log_contract``, ``notifier_contract`` and ``validator_contract``. ``levels`` checks that a backend runs the suites
for its capabilities.
To change a suite, start at its base class in ``kit.py``.

Tools that do not import pytest: ``clock`` (virtual time), ``host`` (a fake host), ``memory`` (the reference store),
``cas`` (ready-made harnesses), ``faults``, ``http_faults`` and ``proxy`` (fault injection), ``races`` (real threads),
``planted`` and ``planted_cas`` (stores with deliberate bugs), ``memory_runner`` (the reference runner), ``admission``
(a loader and a fake view for rules) and ``sim`` (the simulator).
"""

lazy from cronstable.testing.admission import FakeView as FakeView
lazy from cronstable.testing.admission import load_rule as load_rule
lazy from cronstable.testing.admission_contract import AdmissionRuleContract as AdmissionRuleContract
lazy from cronstable.testing.admission_contract import RuleHarness as RuleHarness
lazy from cronstable.testing.batch_contract import BatchContract as BatchContract
lazy from cronstable.testing.bulk_contract import BulkContract as BulkContract
lazy from cronstable.testing.cas import CasHarness as CasHarness
lazy from cronstable.testing.cas import CasServerHarness as CasServerHarness
lazy from cronstable.testing.claims_contract import ClaimLogContract as ClaimLogContract
lazy from cronstable.testing.clock import VirtualClock as VirtualClock
lazy from cronstable.testing.clock import always as always
lazy from cronstable.testing.clock import run_virtual as run_virtual
lazy from cronstable.testing.clock import until as until
lazy from cronstable.testing.election_contract import ElectionContract as ElectionContract
lazy from cronstable.testing.election_contract import ElectionWorld as ElectionWorld
lazy from cronstable.testing.election_contract import LeaseWorld as LeaseWorld
lazy from cronstable.testing.fault_contract import ClaimFaultContract as ClaimFaultContract
lazy from cronstable.testing.fault_contract import LeaseFaultContract as LeaseFaultContract
lazy from cronstable.testing.host import FakeHost as FakeHost
lazy from cronstable.testing.host import RealHttp as RealHttp
lazy from cronstable.testing.http_faults import WITHOUT_AN_ANSWER as WITHOUT_AN_ANSWER
lazy from cronstable.testing.http_faults import FaultyHttp as FaultyHttp
lazy from cronstable.testing.lease_contract import LeaseHarness as LeaseHarness
lazy from cronstable.testing.lease_contract import LeaseStoreContract as LeaseStoreContract
lazy from cronstable.testing.levels import Level as Level
lazy from cronstable.testing.levels import certify as certify
lazy from cronstable.testing.log_contract import LogHarness as LogHarness
lazy from cronstable.testing.log_contract import LogStoreContract as LogStoreContract
lazy from cronstable.testing.marks_contract import RebootMarksContract as RebootMarksContract
lazy from cronstable.testing.notifier_contract import NotifierContract as NotifierContract
lazy from cronstable.testing.notifier_contract import NotifierHarness as NotifierHarness
lazy from cronstable.testing.proxy import TcpProxy as TcpProxy
lazy from cronstable.testing.runner_contract import RunnerContract as RunnerContract
lazy from cronstable.testing.runner_contract import RunnerHarness as RunnerHarness
lazy from cronstable.testing.state_contract import StateHarness as StateHarness
lazy from cronstable.testing.state_contract import StateStoreContract as StateStoreContract
lazy from cronstable.testing.validator_contract import ValidatorContract as ValidatorContract
lazy from cronstable.testing.validator_contract import ValidatorHarness as ValidatorHarness

# A type checker cannot compute this list. If it saw the name, `import *` would give it nothing.
globals()["__all__"] = sorted(name for name in globals() if name[0].isalpha())
