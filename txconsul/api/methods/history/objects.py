"""Reads the changes of config entries and ACL objects."""

from __future__ import annotations

import zlib
from heapq import merge
from operator import attrgetter
from typing import TYPE_CHECKING

import msgspec

from txconsul.api.methods.history.page import PageBuilder
from txconsul.api.methods.mesh.config_entries import may_read_name, may_write_name
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.history import CLUSTER
from txconsul.state.history.rows import RecordedChange

if TYPE_CHECKING:
    from txconsul.state.history.recorder import ChangeHistory

_decode_content = msgspec.json.Decoder(tuple[msgspec.Raw, msgspec.Raw]).decode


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
            if not _may_read(page.authorizer, row):
                page.is_filtered = True
            elif page.is_full and row.index != last_index:
                page.next = last_index
                return
            else:
                last_index = row.index
                _add(page, row)
                if page.request.content:
                    yield
        yield


def _ids_with_name(page: PageBuilder, rows: list[RecordedChange]) -> Steps[set[str]]:
    """Return the IDs of the objects that have or had the requested name or ID, in lower case."""
    kind, name, ids = page.request.kind, page.request.name.decode("utf-8", "replace").lower(), set[str]()
    for batch in long_reads.in_steps(rows):
        ids |= {
            row.id.lower()
            for row in batch
            if row.kind == kind and name in (row.id.lower(), row.name.lower(), row.former_name.lower())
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
    return page.wants_author(row.author) and (ids is None or row.kind == CLUSTER or row.id.lower() in ids)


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
        page.add(row, *_decode_content(zlib.decompress(row.content)))
