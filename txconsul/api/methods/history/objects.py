"""Reads the changes of config entries, ACL objects and invitations."""

from __future__ import annotations

from heapq import merge
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.history.page import PageBuilder
from txconsul.api.methods.mesh.config_entries import may_read_name, may_write_name
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.history import CLUSTER, INTENTIONS
from txconsul.state.history.contents import all_sources, encoded_contents
from txconsul.state.history.rows import RecordedChange, short_name
from txconsul.state.history.sources import with_sources

if TYPE_CHECKING:
    from txconsul.state.history.recorder import ChangeHistory

#: Lists show so many characters of a token's accessor ID.
_SHORT_ID_LENGTH = 8


def read_objects(page: PageBuilder, history: ChangeHistory, applied_index: int) -> Steps[None]:
    """Fill a page."""
    yield from history.catch_up()
    history.expire(applied_index)
    rows, by_index = [*history.rows], attrgetter("index")
    gaps = sorted(history.rows.gaps.values(), key=attrgetter("key"), reverse=True)
    ids = (yield from _ids_with_name(page, rows)) if page.request.name else None
    last_index = 0
    for batch in long_reads.in_steps(merge(reversed(rows), gaps, key=by_index, reverse=True)):
        for row in batch:
            if not _is_wanted(page, row, ids):
                continue
            shown: RecordedChange | None = row
            if row.kind == INTENTIONS and row.action != "gap":
                shown = yield from _for_source(page, row)
            elif not _may_read(page.authorizer, row):
                shown, page.is_filtered = None, True
            if shown is None:
                continue
            if page.is_full and row.index != last_index:
                page.next = last_index
                return
            last_index = row.index
            _add(page, shown)
            if page.request.content:
                yield
        yield


def _ids_with_name(page: PageBuilder, rows: list[RecordedChange]) -> Steps[set[str]]:
    """Return the IDs of the objects that have or had the requested name or ID, in lower case."""
    kind, ids = page.request.kind, set[str]()
    name = short_name(page.request.name.decode("utf-8", "replace")).lower()
    id_length = _SHORT_ID_LENGTH if kind == "token" and len(name) == _SHORT_ID_LENGTH else None
    for batch in long_reads.in_steps(rows):
        ids |= {
            row.id.lower()
            for row in batch
            if row.kind == kind and name in (row.id[:id_length].lower(), row.name.lower(), row.former_name.lower())
        }
        yield
    return ids


def _is_wanted(page: PageBuilder, row: RecordedChange, ids: set[str] | None) -> bool:
    request = page.request
    if row.index <= request.after or 0 < request.before <= row.index or row.time < request.since:
        return False
    if request.kind and row.kind not in (request.kind, CLUSTER):
        return False
    if row.action == "gap":
        return True
    is_of_object = ids is None or row.kind == CLUSTER or row.id.lower() in ids
    return is_of_object and page.wants_author(row.author, row.kind)


def may_read_source(authorizer: Authorizer, source: str) -> bool:
    """Return whether a token may read all intentions for a source. That of a peer is another service than its own."""
    return bool(source) and not source.startswith("peer:") and authorizer.may("read", "intention", source)


def _for_source(page: PageBuilder, row: RecordedChange) -> Steps[RecordedChange | None]:
    """
    Return a row of intentions as the token gets it; None if it concerns other sources, or the token may not read it.

    A row whose sources are not all known may concern any. A token that may read only the source learns no others.
    """
    source, may_read_all = page.request.source, _may_read(page.authorizer, row)
    if not (may_read_all or may_read_source(page.authorizer, source)):
        page.is_filtered = True
        return None
    actions = dict.fromkeys(row.sources or (), row.source_action)
    are_all = row.sources is not None and not row.more_sources
    if source and are_all and source not in actions:
        return None
    # Rows of 0.16.0 and 0.17.0 have no source_action. One source's own action is only in the content.
    if row.content and not (row.source_action and may_read_all and (are_all or not source)):
        actions, are_all = (yield from all_sources(row)), True
        row = with_sources(row, actions)
    is_certain = source in actions
    if source and are_all and not is_certain:
        return None
    if may_read_all:
        return row
    page.is_filtered |= not is_certain
    return replace(row, sources=(source,), more_sources=0, source_action=actions[source]) if is_certain else None


def _may_read(authorizer: Authorizer, row: RecordedChange) -> bool:
    if row.kind in KINDS:
        return row.action == "gap" or may_read_name(KINDS[row.kind], row.name, authorizer)
    return row.kind == CLUSTER or authorizer.may("read", "acl")


def _may_write(authorizer: Authorizer, row: RecordedChange) -> bool:
    if row.kind not in KINDS:
        return authorizer.may("write", "acl")
    # Rules are case-sensitive, but a write may change the case of an entry's name.
    return all(may_write_name(KINDS[row.kind], name, authorizer) for name in {row.name, row.former_name or row.name})


def _add(page: PageBuilder, row: RecordedChange) -> None:
    """Add a row. A former content may have a secret under a harmless name, so only those get it who may write it."""
    if not (page.request.content and row.content_bytes):
        page.add(row)
    elif not _may_write(page.authorizer, row):
        page.add(row, omitted="denied")
    elif not row.content:
        page.add(row, omitted="too-large" if row.is_too_large else "expired")
    else:
        page.add(row, *encoded_contents(row))
