"""Shows how an object differs before and after a change."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator

from txconsul.cli.commands.apply.marks import take_mark
from txconsul.cli.control_characters import escaped_line
from txconsul.cli.objects.differences import as_json, field_differences, item_differences, line_differences
from txconsul.language.duration import MILLISECOND
from txconsul.language.go.time import format_time, pack_time
from txconsul.records.history import INTENTIONS, KEY, Content

#: For some kinds, the field that is compared line by line.
_TEXT_FIELDS = {"policy": "Rules", KEY: "Value", INTENTIONS: "Sources"}
_NOT_SHOWN = ("Kind", "ID", "AccessorID")


def difference_lines(kind: str, old: Content | None, new: Content | None) -> Iterator[str]:
    """
    Yield the indented lines for a change.

    >>> [*difference_lines(INTENTIONS, *({"Sources": [{"Name": "web", "Action": one}]} for one in ("deny", "allow")))]
    ['    - web: deny', '    + web: allow']
    """
    (before, old_mark), (after, new_mark) = take_mark(old or {}), take_mark(new or {})
    lines = [*_differences(kind, before, after)]
    if not lines and old_mark != new_mark:
        lines = ["(only the mark of a set has changed)"]
    return (f"    {escaped_line(line.expandtabs(4))}" for line in lines)


def _differences(kind: str, old: Content, new: Content) -> Iterator[str]:
    field = _TEXT_FIELDS.get(kind, "")
    others = [
        {name: value for name, value in one.items() if value and name not in (field, *_NOT_SHOWN)} for one in (old, new)
    ]
    for fields in others:
        if kind == KEY and "ExpiresAt" in fields:
            fields["ExpiresAt"] = format_time(pack_time(fields["ExpiresAt"] * MILLISECOND))
    yield from field_differences(others[0], others[1])
    texts = [_lines_of(kind, one[field]) if one.get(field) else [] for one in (old, new)]
    yield from (item_differences if kind == INTENTIONS else line_differences)(texts[0], texts[1])


def _lines_of(kind: str, value: str | list[Content]) -> list[str]:
    if isinstance(value, list):
        return sorted(map(_intention_line, value))
    return (b64decode(value).decode("utf-8", "backslashreplace") if kind == KEY else value).split("\n")


def _intention_line(source: Content) -> str:
    name = source["Name"] + (f" (peer {source['Peer']})" if source.get("Peer") else "")
    others = {key: value for key, value in source.items() if key not in ("Name", "Peer", "Action", "Type", "LegacyID")}
    return " ".join(filter(None, [f"{name}:", source.get("Action"), as_json(others) if others else ""]))
