"""Refuses functions that make too many decisions. ``make lint`` runs this file on the source folders."""

import sys
from pathlib import Path

from radon.complexity import add_inner_blocks, cc_visit
from radon.visitors import Function

LIMIT = 25
"""The most that radon may count: one, plus the branches, loops and boolean operators of a function."""
ADVICE = "Split such a function: collect its facts first, and give each decision a name."


def list_problems(folders):
    for path in sorted(path for folder in folders for path in Path(folder).rglob("*.py")):
        for block in add_inner_blocks(cc_visit(path.read_text(encoding="utf-8"))):
            if isinstance(block, Function) and block.complexity > LIMIT:
                name, found = block.fullname, block.complexity
                yield f"{path}:{block.lineno}: {name} has a complexity of {found}, and the limit is {LIMIT}"


if __name__ == "__main__":
    problems = sorted(set(list_problems(sys.argv[1:])))
    sys.exit("\n".join([*problems, ADVICE]) if problems else 0)
