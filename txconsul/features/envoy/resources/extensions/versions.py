"""
The constraints C{EnvoyVersion} and C{ConsulVersion}.

Source: the documentation of HashiCorp's go-version.
"""

from __future__ import annotations

import operator
import re

from txconsul.connect.proxies.errors import BadSetting, parsed

_CONSTRAINT = re.compile(
    r"\s*+(!=|>=|<=|~>|[=><]|)\s*v?((?>[0-9]+(?:\.[0-9]+)*))([-~.0-9A-Za-z]*)(?:\+[-+~.0-9A-Za-z]*)?\s*"
)
_COMPARISONS = {
    "": operator.eq,
    "=": operator.eq,
    "!=": operator.ne,
    ">": operator.gt,
    "<": operator.lt,
    ">=": operator.ge,
    "<=": operator.le,
}


def satisfies(version: str, constraints: str) -> bool:
    """
    Whether a released version satisfies all constraints.

    >>> satisfies("1.21.4", ">= 1.16, < 2"), satisfies("1.21.4", "~> 1.20.0")
    (True, False)

    @raise BadSetting: a constraint is malformed.
    """
    return all(_satisfies(_numbers(version), constraint) for constraint in constraints.split(","))


def _numbers(version: str) -> list[int]:
    return [parsed(int, number) for number in version.split(".")]


def _satisfies(version: list[int], constraint: str) -> bool:
    match = _CONSTRAINT.fullmatch(constraint)
    if match is None:
        raise BadSetting(f"malformed constraint: {constraint}")
    comparison, limit, is_prerelease = match[1], _numbers(match[2]), bool(match[3])
    length = max(len(version), len(limit))
    # A release comes after its prereleases.
    ours = (*version, *[0] * (length - len(version)), True)
    theirs = (*limit, *[0] * (length - len(limit)), not is_prerelease)
    if comparison == "~>":  # only the last number may be higher
        return not is_prerelease and ours >= theirs and ours[: len(limit) - 1] == theirs[: len(limit) - 1]
    return bool(_COMPARISONS[comparison](ours, theirs))
