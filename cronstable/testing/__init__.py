"""The public test kit: virtual time, fault injection and the contract suites that a backend must pass.

Install ``cronstable[testing]``, subclass a suite, and return a harness for your store from the fixture ``harness``::

    import pytest
    from cronstable.testing.lease_contract import LeaseStoreContract

    class TestMyLease(LeaseStoreContract):
        @pytest.fixture
        def harness(self, tmp_path):
            return MyHarness(tmp_path)    # five methods: store, record, delete, garble, outage

Suites: ``lease_contract``, ``election_contract``, ``marks_contract``, ``claims_contract``, ``fault_contract``,
``state_contract``, ``batch_contract``, ``runner_contract``, ``admission_contract``, ``log_contract``,
``notifier_contract`` and ``validator_contract``. ``levels`` checks that a backend runs the suites for its capabilities.
To change a suite, start at its base class in ``kit.py``.

Tools that do not import pytest: ``clock`` (virtual time), ``host`` (a fake host), ``memory`` (the reference store),
``cas`` (ready-made harnesses), ``faults``, ``http_faults`` and ``proxy`` (fault injection), ``races`` (real threads),
``planted`` (stores with deliberate bugs), ``memory_runner`` (the reference runner), ``admission`` (a loader and a fake
view for rules) and ``sim`` (the simulator).
"""
