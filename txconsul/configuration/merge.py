"""
Merges configuration sources: scalars are replaced, lists appended, maps and blocks merged key by key.

Source: Consul's documentation of -config-dir, and what its agent does.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from txconsul.configuration.schema import CONFIGURATION
from txconsul.configuration.value_types import BlockKind, BlockList, BlockMap, Map, Opaque, Opaques, Strings


def merge(first: dict[str, Any], second: dict[str, Any], block: BlockKind = CONFIGURATION) -> dict[str, object]:
    """Merge the values of two configuration sources; C{second} has priority. Neither is changed."""
    merged = dict(first)
    for key, value in second.items():
        kind = block.fields[key]
        old = merged.get(key)
        if isinstance(kind, BlockKind) and not kind.whole:
            merged[key] = merge(old or {}, value, kind)  # always a copy, which may be changed later
        elif old is None:
            merged[key] = value
        elif isinstance(kind, (Strings, BlockList, Opaques)):
            merged[key] = [*old, *value]
        elif isinstance(kind, (Map, BlockMap, Opaque)):
            merged[key] = {**old, **value}
        else:
            merged[key] = value
    return merged


def fold_single(values: Mapping[str, Any]) -> dict[str, object]:
    """Append C{check} and C{service} to C{checks} and C{services}, so that each file can have one."""
    folded = dict(values)
    for singular, plural in (("check", "checks"), ("service", "services")):
        if singular in folded:
            folded[plural] = [*folded.get(plural, []), folded.pop(singular)]
    return folded


def split_lists(values: dict[str, object]) -> tuple[dict[str, object], dict[str, object]]:
    """
    Separate the lists that flags give from their other values.

    Other values of flags are merged last, so that they win over files; but their lists come before those of files.
    """
    lists: dict[str, object] = {key: value for key, value in values.items() if isinstance(value, list)}
    return lists, {key: value for key, value in values.items() if key not in lists}


def leaves(values: dict[str, Any], block: BlockKind = CONFIGURATION, prefix: str = "") -> Iterator[str]:
    """The dotted keys that are set, including those in blocks."""
    for key, value in values.items():
        kind = block.fields.get(key)
        if isinstance(kind, BlockKind) and not kind.whole:
            yield from leaves(value, kind, f"{prefix}{key}.")
        else:
            yield prefix + key
