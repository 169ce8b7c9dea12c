"""Makes the row of a changed object, in short steps. A write that changes nothing gets no row."""

from __future__ import annotations

import zlib
from typing import Any

import msgspec

from txconsul.basics.credentials import searchable_start
from txconsul.basics.steps import Steps
from txconsul.language.nesting import is_deep
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.hidden_fields import Fields, hide_change_in_steps, may_have_credentials
from txconsul.records.history import DELETED_LINKS, INTENTIONS, INVITATION, Content, action_of, written_fields
from txconsul.state.history.authors import NAME_CHARACTERS_MAX
from txconsul.state.history.changed_objects import ChangedObject, DeletedLinks, id_of
from txconsul.state.history.plain_values import STEP_BYTES, plain_value, size_of
from txconsul.state.history.rows import CONTENT_BYTES_MAX, TOO_LARGE, RecordedChange, with_short_names
from txconsul.state.history.sources import changed_sources, with_sources, without_untouched

#: A reader gets a content in one piece. So a change counts as too large if its records are longer than this together.
RECORD_BYTES_MAX = 4 << 20
#: The bytes that are compressed in one step.
_PIECE_BYTES = 128 << 10
#: A shorter text gets a small compressor, since preparing the usual one takes longer than the rest of its work.
_SHORT_BYTES = 1024
_LINK_FIELDS = (*DELETED_LINKS, *DELETED_LINKS.values())

_decode_content = msgspec.json.Decoder(tuple[msgspec.Raw, msgspec.Raw]).decode


def row_of(changed: ChangedObject) -> Steps[RecordedChange | None]:
    """Return the row of an object; None if only fields have changed that servers set, or an order without meaning."""
    try:
        return (yield from _row_with_content(changed))
    except RecursionError:  # a leader that runs Consul commits values of any depth
        return row_without_content(changed)


def row_without_content(changed: ChangedObject) -> RecordedChange:
    """Return the row of an object that is too large to be looked at."""
    id, action = id_of(changed.kind, changed.after or changed.before), action_of(changed.before, changed.after)
    row = RecordedChange(changed.index, changed.time, changed.kind, action, id, id, changed.author, "", b"", TOO_LARGE)
    return with_short_names(row)


def encoded_contents(row: RecordedChange) -> tuple[msgspec.Raw, msgspec.Raw]:
    """Return the JSON of the object before and after, for a row that has a content."""
    return _decode_content(zlib.decompress(row.content))


def all_sources(row: RecordedChange) -> Steps[dict[str, str]]:
    """Return the action of each changed source, from the content of a row."""
    contents = []
    for text in encoded_contents(row):
        yield
        contents.append(msgspec.json.decode(text))
    return (yield from changed_sources(*contents))


def _row_with_content(changed: ChangedObject) -> Steps[RecordedChange | None]:
    kind, before, after = changed.kind, changed.before, changed.after
    if kind == INTENTIONS and before and after:
        before, after = yield from without_untouched(before, after)
    old = before and (yield from _content(kind, before, changed.deleted_before))
    new = after and (yield from _content(kind, after, changed.deleted_after))
    sources = (yield from changed_sources(old, new)) if kind == INTENTIONS else None
    if old and new and not sources and _without_order(old) == _without_order(new):
        return None
    if is_too_large := (size := size_of((before, after))) > RECORD_BYTES_MAX:
        old, new = old and _names_only(old), new and _names_only(new)
    hidden, text = yield from _without_credentials(kind, old, new, size)
    content = b"" if is_too_large else (yield from _compressed(text))
    names = [_name_of(kind, one, fields) for one, fields in zip((before, after), hidden, strict=True) if fields]
    row = RecordedChange(
        changed.index,
        changed.time,
        kind,
        action_of(before, after),
        id_of(kind, after or before),
        names[-1],
        changed.author,
        names[0] if names[0] != names[-1] else "",
        content,
        len(content) or TOO_LARGE,
        is_partial=before is not changed.before,
    )
    return with_short_names(row if sources is None else with_sources(row, sources))


def _content(kind: str, record: Any, deleted_links: DeletedLinks | None) -> Steps[Content]:
    fields = yield from plain_value(record)
    if deleted_links:
        fields |= yield from plain_value(deleted_links)
    return written_fields(kind, fields)


def _without_order(content: Content) -> Content:
    """Return a content for a comparison: with the sets of its links' IDs, and without the sources of intentions."""
    links = {name: {link["ID"] for link in content[name]} for name in _LINK_FIELDS if name in content}
    return content | links | {"Sources": None}


def _without_credentials(
    kind: str, old: Content | None, new: Content | None, size: int
) -> Steps[tuple[tuple[Fields | None, Fields | None], bytes]]:
    """Return two contents with hidden credentials, and the JSON of both. Most short ones need no search."""
    is_simple = size <= STEP_BYTES and not is_deep((old, new))  # the search finds what is too deep for readers
    if is_simple and not may_have_credentials(kind, (text := msgspec.json.encode((old, new))).decode()):
        return (old, new), text
    hidden = yield from hide_change_in_steps(kind, old, new)
    return hidden, msgspec.json.encode(hidden)


def _names_only(content: Content) -> Content:
    return {name: searchable_start(content.get(name, "")) for name in ("Name", "Description")}


def _name_of(kind: str, record: Any, fields: Fields) -> str:
    """Return an object's name. Unless it is a config entry, that comes from the content, where it has no credential."""
    if kind not in ACL_KINDS and kind != INVITATION:
        return id_of(kind, record)
    name: str = fields.get("Name") or fields.get("Description", "")[:NAME_CHARACTERS_MAX] or fields.get("Role", "")
    return name


def _compressed(text: bytes) -> Steps[bytes]:
    """Return a text in the format of zlib; nothing if that is longer than L{CONTENT_BYTES_MAX}."""
    # Not isal, whose output depends on the processor: the length decides which rows a server keeps.
    compressor = zlib.compressobj(1) if len(text) > _SHORT_BYTES else zlib.compressobj(1, wbits=11, memLevel=3)
    content = b""
    for start in range(0, len(text), _PIECE_BYTES):
        if start:
            yield
        content += compressor.compress(text[start : start + _PIECE_BYTES])
        if len(content) > CONTENT_BYTES_MAX:
            return b""
    content += compressor.flush()
    return content if len(content) <= CONTENT_BYTES_MAX else b""
