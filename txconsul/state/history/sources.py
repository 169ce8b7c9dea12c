"""Finds the intentions that a change of their entry has touched. An entry may have thousands."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import batched, islice
from typing import Any

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.history import Content, action_of, source_name
from txconsul.state.history.plain_values import size_of
from txconsul.state.history.rows import RecordedChange

#: A row names at most so many sources, with so many characters together.
SOURCES_MAX = 100
SOURCE_CHARACTERS_MAX = 4000
#: An entry is large if its untouched sources are more, or longer.
_KEPT_SOURCES_MAX = 50
_KEPT_BYTES_MAX = 8 << 10
_STEP_SOURCES = 2000

type _Entries = tuple[ServiceIntentionsConfigEntry, ServiceIntentionsConfigEntry]


def without_untouched(before: ServiceIntentionsConfigEntry, after: ServiceIntentionsConfigEntry) -> Steps[_Entries]:
    """Return a large entry before and after a change with only the sources that differ, and a small one as it is."""
    if before.jwt != after.jwt:
        return before, after
    former: dict[tuple[str, str], SourceIntention] = {}
    for sources in batched(filter(None, before.sources or ()), _STEP_SOURCES, strict=False):
        if former:
            yield
        former |= {(source.peer, source.name): source for source in sources}
    touched, untouched = list[SourceIntention](), list[SourceIntention]()
    for sources in batched(filter(None, after.sources or ()), _STEP_SOURCES, strict=False):
        if touched or untouched:
            yield
        for source in sources:
            if former.get(key := (source.peer, source.name)) == source:
                untouched.append(former.pop(key))
            else:
                touched.append(source)
    if len(untouched) <= _KEPT_SOURCES_MAX and size_of(untouched) <= _KEPT_BYTES_MAX:
        return before, after
    return replace(before, sources=tuple(former.values())), replace(after, sources=tuple(touched))


def changed_sources(before: Content | None, after: Content | None) -> Steps[dict[str, str]]:
    """Return the action of each source that differs in two contents. The entry's own C{JWT} applies to all of them."""
    old, new = dict[str, Any](), dict[str, Any]()
    for by_name, content in ((old, before), (new, after)):
        for sources in batched(content["Sources"] if content else (), _STEP_SOURCES, strict=False):
            if by_name:
                yield
            by_name |= {source_name(source): source for source in sources}
    has_same_jwt = before and after and before.get("JWT") == after.get("JWT")
    names = [name for name in old | new if not has_same_jwt or old.get(name) != new.get(name)]
    return {name: action_of(old.get(name), new.get(name)) for name in names}


def with_sources(row: RecordedChange, actions: Mapping[str, str]) -> RecordedChange:
    """Return a row with as many of these sources as it keeps, the number of the others, and the action of all."""
    kept, characters = [], 0
    for name in islice(actions, SOURCES_MAX):
        if (characters := characters + len(name)) > SOURCE_CHARACTERS_MAX:
            break
        kept.append(name)
    different = {*actions.values()}
    action = different.pop() if len(different) == 1 else row.action
    return replace(row, sources=tuple(kept), more_sources=len(actions) - len(kept), source_action=action)
