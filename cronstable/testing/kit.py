"""The base of the contract suites. It rejects a subclass that overrides, removes or skips one of their tests."""

import functools
import inspect
from collections.abc import Callable
from typing import ClassVar

import pytest

from cronstable.testing.clock import run_virtual
from cronstable.testing.history import explain_failures

SKIP_MARKS = frozenset({"skip", "skipif", "xfail"})


class ContractKit:
    """The base class of the contract suites. A subclass may add tests, but must not change the inherited ones."""

    _kit_tests: ClassVar[dict[str, object]] = {}

    def __init_subclass__(cls, *, suite: bool = False, **kwargs: object) -> None:
        super().__init_subclass__(**kwargs)
        if suite:
            own = {name: explain_failures(test) for name, test in vars(cls).items() if name.startswith("test_")}
            for name, test in own.items():
                setattr(cls, name, test)
            inherited: dict[str, object] = {}
            for base in reversed(cls.__bases__):
                inherited |= getattr(base, "_kit_tests", {})
            cls._kit_tests = inherited | own
            return
        overridden = find_overridden(cls)
        if overridden:
            raise TypeError(f"{cls.__name__} overrides tests of the contract kit: {', '.join(overridden)}")

    @classmethod
    def kit_tests(cls) -> tuple[str, ...]:
        """Return the names of the suite's own tests, without the test that guards them."""
        return tuple(name for name in cls._kit_tests if name != GUARD)

    def test_no_test_of_the_kit_was_overridden_removed_or_excused(self) -> None:
        """No test of the kit is overridden, removed, skipped or expected to fail."""
        problems = find_overridden(type(self)) + find_skip_marks(type(self))
        assert not problems, f"tests of the contract kit are changed or skipped: {', '.join(problems)}"


GUARD = ContractKit.test_no_test_of_the_kit_was_overridden_removed_or_excused.__name__
ContractKit._kit_tests = {GUARD: vars(ContractKit)[GUARD]}


class AsyncContractKit(ContractKit, suite=True):
    """The base class of suites with async tests. They run on asyncio, as the host does."""

    pytestmark = pytest.mark.anyio

    @pytest.fixture
    def anyio_backend(self) -> str:
        return "asyncio"


def find_overridden(suite: type[ContractKit]) -> list[str]:
    """Return the names of the kit's tests that ``suite`` overrides or lacks."""
    return sorted(name for name, shipped in suite._kit_tests.items() if getattr(suite, name, None) is not shipped)


def find_skip_marks(suite: type[ContractKit]) -> list[str]:
    """Describe each skip, skipif or xfail mark on ``suite`` or on its inherited tests."""
    found = []
    for marked in (suite, *(getattr(suite, name, None) for name in suite._kit_tests)):
        marks = getattr(marked, "pytestmark", ())
        for mark in marks if isinstance(marks, list | tuple) else (marks,):
            if isinstance(mark, pytest.Mark | pytest.MarkDecorator) and mark.name in SKIP_MARKS:
                found.append(f"{mark.name} on {getattr(marked, '__name__', marked)}")
    return sorted(found)


def violations(suite: type[ContractKit], fixture: Callable[[], object]) -> dict[str, str]:
    """Run each test of ``suite`` in virtual time with a new ``fixture()``. Return the errors by test name.

    This needs no pytest session. The fixture must use no threads except those of a ``FakeHost``.
    """
    failed: dict[str, str] = {}
    for name in suite.kit_tests():
        test = getattr(suite(), name)
        harness = fixture()
        try:
            if inspect.iscoroutinefunction(test):
                run_virtual(functools.partial(test, harness))
            else:
                test(harness)
        except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - a planted bug may raise anything
            failed[name] = "\n".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
    return failed
