"""
The output of a failing alias check. It quotes that of the check that it follows, which may be an alias too.

So the output tells how many aliases a failure has passed. Nothing else in the catalog does.
"""

from __future__ import annotations

import re

_QUOTATION = re.compile(r'Aliased check ".*?" failing: ', re.DOTALL)
_QUOTATIONS = re.compile(f"(?:{_QUOTATION.pattern})*", re.DOTALL)


def failing_output(name: str, output: str) -> str:
    """Return the output of an alias that follows a failing check with this name and output."""
    return f'Aliased check "{name}" failing: {output}'


def alias_path(output: str) -> str:
    """Return the start of an output that aliases have added; empty for that of any other check."""
    found = _QUOTATIONS.match(output)
    return found[0] if found else ""


def alias_depth(output: str) -> int:
    """Return the number of aliases through which a failure has come."""
    return len(_QUOTATION.findall(alias_path(output)))
