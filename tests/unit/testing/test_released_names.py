"""Every released name of ``cronstable.testing`` still exists and takes the same parameters.

Each line of ``released_names.txt`` is ``module:name`` or ``module:function(parameters)``. Lines are never removed.
"""

import inspect
import pkgutil
from pathlib import Path


def test_released_names_and_parameters_still_exist():
    for line in Path(__file__).with_name("released_names.txt").read_text().splitlines():
        name, is_function, parameters = line.removesuffix(")").partition("(")
        value = pkgutil.resolve_name(f"cronstable.testing.{name}")
        if is_function:
            released = parameters.split(",") if parameters else []
            current = [p for p in inspect.signature(value).parameters.values() if p.name != "self"]
            assert [p.name for p in current[: len(released)]] == released, line
            assert all(p.default is not p.empty for p in current[len(released) :]), line
